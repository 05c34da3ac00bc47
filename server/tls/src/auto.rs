//! Self-signed certificates for `--auto-tls` and `--peer-auto-tls`.

use std::{
    error::Error,
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose,
};

use crate::{Identity, LoadError};

/// The identity in `directory` (`cert.pem`, `key.pem`), generated first unless both files exist.
///
/// As etcd's, it has a P-521 key and is valid for `hosts` for `years` times 365 days.
///
/// # Errors
/// `years` is zero, or the files cannot be written.
pub fn self_signed(directory: &Path, hosts: &[String], years: u64) -> Result<Identity, LoadError> {
    if years == 0 {
        let text = "selfSignedCertValidity is invalid,it should be greater than 0";
        return Err(LoadError(text.to_owned()));
    }
    let (certificate, key) = (directory.join("cert.pem"), directory.join("key.pem"));
    if !(certificate.exists() && key.exists()) {
        let create = || -> Result<(), Box<dyn Error>> {
            let (certificate_pem, key_pem) = generate(hosts, years)?;
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory)?;
            // The certificate goes first and comes last: a crash never leaves a mismatched pair.
            let _ = fs::remove_file(&certificate);
            write(&key, &key_pem, 0o600)?;
            write(&certificate, &certificate_pem, 0o644)?;
            Ok(File::open(directory)?.sync_all()?)
        };
        create().map_err(|error| {
            let directory = directory.display();
            LoadError(format!(
                "cannot generate a certificate in {directory}: {error}"
            ))
        })?;
        tracing::warn!(path = %certificate.display(), years, "automatically generate certificates");
    }
    Ok(Identity::new(certificate, key))
}

/// Keeps the end of validity before the year 9999, the last that X.509 can express.
const YEARS_MAX: u64 = 5000;

fn generate(hosts: &[String], years: u64) -> Result<(String, String), rcgen::Error> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512)?;
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::OrganizationName, "etcd");
    params.not_before = SystemTime::now().into();
    params.not_after = params.not_before + Duration::from_secs(years.min(YEARS_MAX) * 365 * 86_400);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::CrlSign];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

pub(crate) fn write(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let _ = fs::remove_file(&temporary);
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(temporary, path)
}
