//! Compares verdicts on generated chains with those recorded from etcd and etcdctl 3.7.3.
//!
//! tests/testdata/chains has the chains and their generator. Each chain goes through a whole
//! handshake, once from a client and once from a server.

use std::{fs, path::PathBuf, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::{
    ClientConfig, ServerConfig, SupportedProtocolVersion,
    crypto::aws_lc_rs::{default_provider, sign::any_supported_type},
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject},
    server::danger::ClientCertVerifier as _,
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use tokio::io::{AsyncReadExt as _, duplex};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use x509_parser::asn1_rs::{Any, FromDer};

use super::{form, load};
use crate::{Cause, HandshakeError, Settings, Source, verifier::Verifier};

/// Every chain on which Quoin's verdict is not etcd's, with words from Quoin's refusal; empty if
/// Quoin accepts it. docs/tls.md lists the same, and what this generator cannot make (ML-DSA).
const DIFFERENCES: &[(&str, &str)] = &[
    // Constraints that Go skips.
    ("skipped: directory not permitted", "is not permitted"),
    (
        "skipped: directory not permitted by root",
        "is not permitted",
    ),
    (
        "skipped: directory of a CA not permitted",
        "is not permitted",
    ),
    (
        "skipped: directory among names not permitted",
        "is not permitted",
    ),
    (
        "skipped: directory excluded in another spelling",
        "is excluded",
    ),
    (
        "skipped: UPN constraint and such a name",
        "cannot be matched",
    ),
    ("skipped: registered id excluded", "cannot be matched"),
    (
        "constraints -ip:10.0.0.0/8 for ip:::ffff:10.0.0.1",
        "is excluded",
    ),
    // Keys that rustls does not support.
    (
        "signed by rsa1024 with sha256",
        "insecure or unknown algorithm",
    ),
    ("signed by p224 with sha256", "unknown authority"),
    // x509-parser does not decode it, and X.501 forbids it.
    ("common name before an empty set", "malformed"),
    // The serial number of a CA; see revocation.rs.
    ("list: its own issuer, sent", ""),
    ("list: unrelated certificate", ""),
    ("list: trusted CA revoked", "revoked"),
];

struct Chain {
    name: String,
    /// Whether etcd accepted it from a client, and etcdctl from a server.
    is_accepted: [bool; 2],
    common_name: String,
    host: String,
    key: String,
    trusted: Vec<Vec<u8>>,
    sent: Vec<Vec<u8>>,
}

fn path(file: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/testdata/chains")
        .join(file)
}

fn chains() -> Vec<Chain> {
    let all = fs::read(path("certificates.der")).unwrap();
    let (mut rest, mut certificates) = (all.as_slice(), Vec::new());
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).unwrap();
        certificates.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    let numbered = |list: &str| {
        let numbers = list
            .split(',')
            .map(|number| number.parse::<usize>().unwrap());
        numbers
            .map(|number| certificates[number].to_vec())
            .collect()
    };
    let chain = |line: &str| {
        let columns: Vec<_> = line.split('\t').collect();
        Chain {
            name: columns[0].to_owned(),
            is_accepted: [columns[1] == "accepted", columns[2] == "accepted"],
            common_name: serde_json::from_str(columns[3]).unwrap(),
            host: columns[4].to_owned(),
            key: format!("{}.key", columns[5]),
            trusted: numbered(columns[6]),
            sent: numbered(columns[7]),
        }
    };
    let table = fs::read_to_string(path("verdicts.tsv")).unwrap();
    table.lines().skip(1).map(chain).collect()
}

type Version = &'static SupportedProtocolVersion;

impl Chain {
    fn settings(&self) -> Settings {
        let armor = |der| {
            format!(
                "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
                STANDARD.encode(der)
            )
        };
        let bundle: String = self.trusted.iter().map(armor).collect();
        Settings {
            trusted_ca: Some(Source::memory(bundle)),
            ..form("key-ed25519", "server")
        }
    }

    /// For a bare rustls endpoint, which sends even what `Credentials` would not load.
    fn presented(&self) -> Arc<SingleCertAndKey> {
        let key = any_supported_type(&PrivateKeyDer::from_pem_file(path(&self.key)).unwrap());
        let sent = self
            .sent
            .iter()
            .cloned()
            .map(CertificateDer::from)
            .collect();
        Arc::new(CertifiedKey::new(sent, key.unwrap()).into())
    }

    /// The common name, if an acceptor takes this chain from a client.
    async fn as_client(&self, version: Version) -> Result<String, HandshakeError> {
        let server = load(&Settings {
            crl: Some(path("list.crl").into()),
            ..self.settings()
        });
        let trusting = load(&Settings {
            skip_verify: true,
            ..Settings::default()
        });
        let config = ClientConfig::builder_with_provider(default_provider().into())
            .with_protocol_versions(&[version])
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Verifier::new(&trusting, Some("any")).await)
            .with_client_cert_resolver(self.presented());
        let (near, far) = duplex(64 << 10);
        let connect = TlsConnector::from(Arc::new(config)).connect("any".try_into().unwrap(), far);
        // Reading to the end closes this side too, for which a refusing acceptor waits.
        let client = async { connect.await?.read_to_end(&mut Vec::new()).await };
        let acceptor = server.acceptor(&[]).unwrap();
        let server = async {
            Ok(acceptor
                .accept(near, None)
                .await?
                .peer()
                .unwrap()
                .common_name
                .clone())
        };
        tokio::join!(server, client).0
    }

    /// The common name, if a connector takes this chain from a server.
    async fn as_server(&self, version: Version) -> Result<String, HandshakeError> {
        let config = ServerConfig::builder_with_provider(default_provider().into())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(self.presented());
        let (near, far) = duplex(64 << 10);
        let accept = TlsAcceptor::from(Arc::new(config)).accept(near);
        let connector = load(&self.settings()).connector(&[]);
        let (connected, _server) = tokio::join!(connector.connect(&self.host, far), accept);
        Ok(connected?.peer().unwrap().common_name.clone())
    }
}

#[tokio::test]
async fn every_verdict_and_common_name_is_etcds_except_for_the_listed_differences() {
    let (chains, mut wrong) = (chains(), Vec::new());
    assert!(chains.len() > 500);
    for (index, chain) in chains.iter().enumerate() {
        let versions = [&TLS12, &TLS13];
        let as_client = chain.as_client(versions[index % 2]).await;
        let as_server = chain.as_server(versions[1 - index % 2]).await;
        let listed = DIFFERENCES.iter().find(|(name, _)| *name == chain.name);
        for (role, verdict) in [as_client, as_server].into_iter().enumerate() {
            // etcdctl has no revocation list.
            let listed = listed.filter(|_| role == 0 || !chain.name.starts_with("list: "));
            let is_right = verdict.is_ok() == (chain.is_accepted[role] != listed.is_some())
                && match (&verdict, listed.map_or("", |(_, words)| words)) {
                    (Ok(name), words) => *name == chain.common_name && words.is_empty(),
                    (Err(error), words) => {
                        error.cause == Cause::Certificate && error.to_string().contains(words)
                    }
                };
            if !is_right {
                let role = ["client", "server"][role];
                wrong.push(format!(
                    "{} (as {role}): {:?}",
                    chain.name,
                    verdict.map_err(|error| error.to_string())
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    for (name, _) in DIFFERENCES {
        assert!(chains.iter().any(|chain| chain.name == *name), "{name}");
    }
}

#[tokio::test]
async fn a_changed_or_missing_byte_never_passes_and_never_panics() {
    let names = [
        "constraints +dns:c.test +uri:c.test",
        "directory permitted in",
    ];
    for name in names {
        let chain = chains()
            .into_iter()
            .find(|chain| chain.name.starts_with(name))
            .unwrap();
        let credentials = load(&chain.settings());
        let verifier = Verifier::new(&credentials, None).await;
        let passes = |sent: &[Vec<u8>]| {
            let sent: Vec<_> = sent
                .iter()
                .map(|der| CertificateDer::from(der.as_slice()))
                .collect();
            verifier
                .verify_client_cert(&sent[0], &sent[1..], UnixTime::now())
                .is_ok()
        };
        assert!(passes(&chain.sent), "{name}");
        for (which, der) in chain.sent.iter().enumerate() {
            for at in 0..der.len() {
                let mut sent = chain.sent.clone();
                for bits in [0x01, 0x20, 0x80] {
                    sent[which][at] = der[at] ^ bits;
                    assert!(!passes(&sent), "{name}: {which} {at} {bits:x}");
                }
                sent[which].truncate(at);
                assert!(!passes(&sent), "{name}: {which} cut at {at}");
            }
        }
    }
}

/// A leaf with `names` below the last of `roots_count` roots that all have one name.
fn generated(
    roots_count: usize,
    constraints: Option<rcgen::NameConstraints>,
    names: Vec<rcgen::SanType>,
) -> Chain {
    let mut root = rcgen::CertificateParams::default();
    root.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    root.name_constraints = constraints;
    let issue = |_| {
        let key = rcgen::KeyPair::generate().unwrap();
        rcgen::CertifiedIssuer::self_signed(root.clone(), key).unwrap()
    };
    let roots: Vec<_> = (0..roots_count).map(issue).collect();
    let mut leaf = rcgen::CertificateParams::default();
    leaf.distinguished_name
        .push(rcgen::DnType::CommonName, "leaf");
    (
        leaf.subject_alt_names,
        leaf.use_authority_key_identifier_extension,
    ) = (names, true);
    let key = rcgen::KeyPair::from_pem(&fs::read_to_string(path("p256.key")).unwrap());
    let leaf = leaf.signed_by(&key.unwrap(), roots.last().unwrap());
    Chain {
        name: String::new(),
        is_accepted: [true; 2],
        common_name: String::new(),
        host: String::new(),
        key: "p256.key".to_owned(),
        trusted: roots.iter().map(|root| root.der().to_vec()).collect(),
        sent: vec![leaf.unwrap().der().to_vec()],
    }
}

#[tokio::test]
async fn the_key_id_finds_the_issuer_among_more_roots_than_are_tried() {
    let chain = generated(120, None, Vec::new());
    assert_eq!(chain.as_client(&TLS13).await.unwrap(), "leaf");
}

#[tokio::test]
async fn a_long_constraint_is_charged_by_its_length() {
    let long = rcgen::GeneralSubtree::Rfc822Name("a".repeat(24_000) + "@x");
    let constraints = rcgen::NameConstraints {
        permitted_subtrees: Vec::new(),
        excluded_subtrees: vec![long],
    };
    let name = rcgen::SanType::Rfc822Name("a@b".try_into().unwrap());
    let chain = |count| generated(1, Some(constraints.clone()), vec![name.clone(); count]);
    chain(2).as_client(&TLS13).await.unwrap();
    let refusal = chain(700).as_client(&TLS13).await.unwrap_err().to_string();
    assert!(refusal.contains("comparisons of names"), "{refusal}");
}

#[tokio::test]
async fn a_length_that_is_not_in_its_shortest_form_is_refused() {
    let mut chain = generated(1, None, Vec::new());
    chain.as_client(&TLS13).await.unwrap();
    chain.sent[0][1] += 1;
    chain.sent[0].insert(2, 0);
    let refusal = chain.as_client(&TLS13).await.unwrap_err().to_string();
    assert!(refusal.contains("malformed"), "{refusal}");
}

#[tokio::test]
async fn a_host_with_a_final_dot_matches_a_name_with_or_without_it() {
    for name in ["m0.example", "m0.example."] {
        let mut chain = generated(
            1,
            None,
            vec![rcgen::SanType::DnsName(name.try_into().unwrap())],
        );
        chain.host = "m0.example.".to_owned();
        assert_eq!(chain.as_server(&TLS13).await.unwrap(), "leaf", "{name}");
    }
}
