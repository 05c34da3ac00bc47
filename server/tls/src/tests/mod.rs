//! Handshakes between an acceptor and a connector over a pipe in memory.

mod forms;
mod protocol;
mod recorded;
mod reload;
mod rules;

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

use crate::{Credentials, Identity, PeerCertificate, Settings, Source, certificate::parse};

/// How a connection ended for each side; the server's `Ok` holds the verified client.
#[derive(Debug)]
struct Outcome {
    server: Result<Option<PeerCertificate>, String>,
    client: Result<(), String>,
}

impl Outcome {
    #[track_caller]
    fn accepted(self) -> Option<PeerCertificate> {
        assert!(self.client.is_ok(), "{self:?}");
        self.server.unwrap()
    }

    /// Both sides failed, with these words in their errors.
    #[track_caller]
    fn refused(&self, server: &str, client: &str) {
        let has = |error: Option<&String>, words| error.is_some_and(|text| text.contains(words));
        assert!(
            has(self.server.as_ref().err(), server),
            "{server}: {self:?}"
        );
        assert!(
            has(self.client.as_ref().err(), client),
            "{client}: {self:?}"
        );
    }
}

async fn connect(server: &Credentials, client: &Credentials) -> Outcome {
    connect_as(server, client, "localhost", None).await
}

/// Runs a handshake, then sends a byte to the client, which in TLS 1.3 only then sees a refusal.
async fn connect_as(
    server: &Credentials,
    client: &Credentials,
    host: &str,
    remote: Option<IpAddr>,
) -> Outcome {
    let (near, far) = duplex(64 << 10);
    let server = async {
        let accepted = server.acceptor(&["h2"]).unwrap().accept(near, remote).await;
        let mut stream = accepted.map_err(|error| error.to_string())?;
        stream.write_all(b"x").await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(stream.alpn(), Some(&b"h2"[..]));
        Ok(stream.peer().cloned())
    };
    let client = async {
        let mut stream = client.connector(&["h2"]).connect(host, far).await?;
        stream.read_u8().await.map(drop)
    };
    let (server, client) = tokio::join!(server, client);
    let client = client.map_err(|error| error.to_string());
    Outcome { server, client }
}

fn load(settings: &Settings) -> Credentials {
    Credentials::load(settings.clone()).unwrap()
}

fn testdata(form: &str, file: &str) -> PathBuf {
    let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/testdata/certificates");
    all.join(form).join(file)
}

/// The settings of `server` or `client` in one of the committed forms.
fn form(form: &str, role: &str) -> Settings {
    let file = |extension| testdata(form, &format!("{role}.{extension}"));
    Settings {
        identity: Some(Identity::new(file("crt"), file("key"))),
        trusted_ca: Some(testdata(form, "ca.crt").into()),
        ..Settings::default()
    }
}

fn parameters(common_name: &str, is_ca: bool) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    if is_ca {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    params
}

/// A revocation list of the certificates at `positions` in a PEM file.
fn revoking(file: &Path, positions: &[usize]) -> rcgen::CertificateRevocationList {
    let chain: Vec<_> = CertificateDer::pem_file_iter(file)
        .unwrap()
        .flatten()
        .collect();
    let entry = |position: &usize| RevokedCertParams {
        serial_number: SerialNumber::from_slice(parse(&chain[*position]).unwrap().raw_serial()),
        revocation_time: date_time_ymd(2020, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let params = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(2021, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: positions.iter().map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let issuer = Issuer::new(parameters("ca", true), KeyPair::generate().unwrap());
    params.signed_by(&issuer).unwrap()
}

fn with_crl(settings: &Settings, crl: impl AsRef<[u8]>) -> Credentials {
    load(&Settings {
        crl: Some(Source::memory(crl)),
        ..settings.clone()
    })
}
