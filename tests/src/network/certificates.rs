//! A certificate authority for tests, which writes PEM files into a directory.
//!
//! Keys are P-256. Issuing again under the same name overwrites the files, as a rotation does.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use quoin_tls::{Identity, Settings};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair,
    KeyUsagePurpose, RevokedCertParams, SerialNumber,
};

const DAY: Duration = Duration::from_secs(86_400);

/// A self-signed CA.
#[derive(Debug)]
pub struct Authority {
    /// The CA's certificate, `NAME.crt`.
    pub certificate: PathBuf,
    directory: PathBuf,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// The content of a certificate to issue.
#[derive(Clone, Debug)]
pub struct Profile {
    /// The subject's common name; none if empty.
    pub common_name: String,
    /// DNS names and IP addresses.
    pub hosts: Vec<String>,
    /// May be used by a server.
    pub server_auth: bool,
    /// May be used by a client.
    pub client_auth: bool,
    /// Days from now until it expires; negative for an expired certificate.
    pub days_left: i32,
}

/// The files of an issued certificate.
#[derive(Clone, Debug)]
pub struct Issued {
    /// `NAME.crt`.
    pub certificate: PathBuf,
    /// `NAME.key`.
    pub key: PathBuf,
    /// The issuer's certificate.
    pub authority: PathBuf,
    serial: u64,
}

impl Profile {
    /// For both roles, `localhost` and `127.0.0.1`, valid for a year.
    pub fn member(common_name: &str) -> Self {
        Self {
            hosts: vec!["localhost".to_owned(), "127.0.0.1".to_owned()],
            server_auth: true,
            ..Self::client(common_name)
        }
    }

    /// For a client only, without host names, valid for a year.
    pub fn client(common_name: &str) -> Self {
        Self {
            common_name: common_name.to_owned(),
            hosts: Vec::new(),
            server_auth: false,
            client_auth: true,
            days_left: 365,
        }
    }

    /// The same, expired since yesterday.
    #[must_use]
    pub fn expired(self) -> Self {
        Self {
            days_left: -1,
            ..self
        }
    }

    /// The same, for these DNS names and IP addresses.
    #[must_use]
    pub fn hosts(self, hosts: &[&str]) -> Self {
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        Self { hosts, ..self }
    }
}

impl Authority {
    /// Creates a CA with the common name `name`, and `directory` if it is missing.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn new(directory: &Path, name: &str) -> io::Result<Self> {
        let mut params = parameters(name, &[], 3650)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let issuer = KeyPair::generate().and_then(|key| CertifiedIssuer::self_signed(params, key));
        let issuer = issuer.map_err(io::Error::other)?;
        let certificate = directory.join(format!("{name}.crt"));
        fs::create_dir_all(directory)?;
        fs::write(&certificate, issuer.pem())?;
        Ok(Self {
            certificate,
            directory: directory.to_owned(),
            issuer,
        })
    }

    /// Issues [`Profile::member`] with the common name `name`, for client and peer ports.
    ///
    /// # Errors
    /// The files cannot be written.
    pub fn member(&self, name: &str) -> io::Result<Issued> {
        self.issue(name, &Profile::member(name))
    }

    /// Issues [`Profile::client`] with the common name `name`.
    ///
    /// # Errors
    /// The files cannot be written.
    pub fn client(&self, name: &str) -> io::Result<Issued> {
        self.issue(name, &Profile::client(name))
    }

    /// Writes `NAME.crt` and `NAME.key`.
    ///
    /// # Errors
    /// A host is not ASCII, or the files cannot be written.
    pub fn issue(&self, name: &str, profile: &Profile) -> io::Result<Issued> {
        let mut params = parameters(&profile.common_name, &profile.hosts, profile.days_left)?;
        let serial = rand::random();
        params.serial_number = Some(SerialNumber::from(serial));
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let usages = &mut params.extended_key_usages;
        usages.extend(
            profile
                .server_auth
                .then_some(ExtendedKeyUsagePurpose::ServerAuth),
        );
        usages.extend(
            profile
                .client_auth
                .then_some(ExtendedKeyUsagePurpose::ClientAuth),
        );
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let certificate = params.signed_by(&key, &self.issuer);
        let issued = Issued {
            certificate: self.directory.join(format!("{name}.crt")),
            key: self.directory.join(format!("{name}.key")),
            authority: self.certificate.clone(),
            serial,
        };
        fs::write(
            &issued.certificate,
            certificate.map_err(io::Error::other)?.pem(),
        )?;
        fs::write(&issued.key, key.serialize_pem())?;
        Ok(issued)
    }

    /// Writes `NAME.crl`, which lists `revoked`, in DER form as etcd reads it.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn revoke(&self, name: &str, revoked: &[&Issued]) -> io::Result<PathBuf> {
        let now = SystemTime::now();
        let entry = |issued: &&Issued| RevokedCertParams {
            serial_number: issued.serial.into(),
            revocation_time: now.into(),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: now.into(),
            next_update: (now + DAY * 365).into(),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = params.signed_by(&self.issuer).map_err(io::Error::other)?;
        let path = self.directory.join(format!("{name}.crl"));
        fs::write(&path, list.der())?;
        Ok(path)
    }

    /// The settings of a client that trusts this CA and has no certificate.
    pub fn settings(&self) -> Settings {
        Settings {
            trusted_ca: Some(self.certificate.as_path().into()),
            ..Settings::default()
        }
    }
}

impl Issued {
    /// The settings of an endpoint that presents this certificate and trusts its issuer.
    pub fn settings(&self) -> Settings {
        Settings {
            identity: Some(Identity::new(
                self.certificate.as_path(),
                self.key.as_path(),
            )),
            trusted_ca: Some(self.authority.as_path().into()),
            ..Settings::default()
        }
    }

    /// The server's flags for mutual TLS: `prefix` is `""` for clients, `"peer-"` for peers.
    pub fn flags(&self, prefix: &str) -> Vec<String> {
        vec![
            format!("--{prefix}cert-file={}", self.certificate.display()),
            format!("--{prefix}key-file={}", self.key.display()),
            format!("--{prefix}trusted-ca-file={}", self.authority.display()),
            format!("--{prefix}client-cert-auth"),
        ]
    }
}

fn parameters(
    common_name: &str,
    hosts: &[String],
    days_left: i32,
) -> io::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts).map_err(io::Error::other)?;
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::OrganizationName, "quoin tests");
    if !common_name.is_empty() {
        params
            .distinguished_name
            .push(DnType::CommonName, common_name);
    }
    let (now, span) = (SystemTime::now(), DAY * days_left.unsigned_abs());
    let end = if days_left < 0 {
        now - span
    } else {
        now + span
    };
    params.not_before = (end.min(now) - DAY).into();
    params.not_after = end.into();
    Ok(params)
}
