//! A CA and certificates for a trial cluster on loopback addresses.

use std::{
    error::Error,
    fs::{DirBuilder, File},
    os::unix::fs::DirBuilderExt,
    path::Path,
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
};

use crate::{LoadError, auto::write};

const DAY: Duration = Duration::from_secs(86_400);
const VALID_DAYS: u32 = 3650;

/// Given to [`trial_authority`], the name of a certificate that has no common name.
pub const ANONYMOUS: &str = "anonymous";

/// Creates `ca.crt` in `directory` unless it exists, and with it `NAME.crt` and `NAME.key` for
/// each name.
///
/// Each certificate has its name as common name, and serves both ends of a connection on
/// `127.0.0.1` and `localhost` for ten years. The CA's key is never stored, so trusting the CA
/// trusts these certificates alone.
///
/// # Errors
/// The files cannot be written.
pub fn trial_authority(directory: &Path, names: &[&str]) -> Result<(), LoadError> {
    if directory.join("ca.crt").exists() {
        return Ok(());
    }
    create(directory, names).map_err(|error| {
        let directory = directory.display();
        LoadError(format!("cannot create a CA in {directory}: {error}"))
    })
}

fn create(directory: &Path, names: &[&str]) -> Result<(), Box<dyn Error>> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700).create(directory)?;
    let mut params = parameters("quoin local CA", &[])?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
    for name in names {
        let mut params = parameters(name, &["127.0.0.1", "localhost"])?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &authority)?.pem();
        let path = |extension| directory.join(format!("{name}.{extension}"));
        write(&path("key"), &key.serialize_pem(), 0o600)?;
        write(&path("crt"), &certificate, 0o644)?;
    }
    // `ca.crt` is written last: after a crash before it, the next call replaces every file.
    File::open(directory)?.sync_all()?;
    Ok(write(&directory.join("ca.crt"), &authority.pem(), 0o644)?)
}

fn parameters(common_name: &str, hosts: &[&str]) -> Result<CertificateParams, rcgen::Error> {
    let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    let subject = &mut params.distinguished_name;
    match common_name {
        ANONYMOUS => subject.push(DnType::OrganizationName, "quoin local"),
        _ => subject.push(DnType::CommonName, common_name),
    }
    // Backdated, in case the clock is set back.
    params.not_before = (SystemTime::now() - DAY).into();
    params.not_after = params.not_before + DAY * VALID_DAYS;
    Ok(params)
}
