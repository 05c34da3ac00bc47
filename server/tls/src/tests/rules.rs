//! The rules about issuers, usage, names and addresses.

use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, ExtendedKeyUsagePurpose as Usage,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, SanType,
    date_time_ymd,
};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::io::duplex;

use super::{Outcome, connect, connect_as, form, load, parameters, revoking, testdata, with_crl};
use crate::{Identity, Settings, Source};

const USUAL: &str = "key-prime256v1";

/// Issues a chain from the root down, and returns its files: root, chain, key of the leaf.
fn issue(chain: &[CertificateParams]) -> [String; 3] {
    let (mut issuer, mut pems, mut key_pem) = (None, Vec::new(), String::new());
    for params in chain {
        let key = KeyPair::generate().unwrap();
        let certificate = match &issuer {
            Some(issuer) => params.signed_by(&key, issuer),
            None => params.self_signed(&key),
        };
        pems.insert(0, certificate.unwrap().pem());
        key_pem = key.serialize_pem();
        issuer = Some(Issuer::new(params.clone(), key));
    }
    let root = pems.pop().unwrap();
    let presented = if pems.is_empty() {
        root.clone()
    } else {
        pems.concat()
    };
    [root, presented, key_pem]
}

/// Presents `chain` as a client's to a server that trusts `roots`.
async fn present([roots, chain, key]: &[String; 3]) -> Outcome {
    let server = Settings {
        trusted_ca: Some(Source::memory(roots)),
        ..form(USUAL, "server")
    };
    let client = Settings {
        client_identity: Some(Identity::new(Source::memory(chain), Source::memory(key))),
        ..form(USUAL, "client")
    };
    connect(&load(&server), &load(&client)).await
}

#[tokio::test]
async fn every_rule_holds_for_a_usual_leaf_and_for_one_marked_as_a_ca() {
    type Change = fn(&mut CertificateParams);
    let (root, middle, leaf) = (0, 1, 2);
    let expire: Change = |one| one.not_after = date_time_ymd(2001, 1, 1);
    let demote: Change = |one| one.is_ca = IsCa::ExplicitNoCa;
    let forbid: Change = |one| one.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let serve: Change = |one| one.extended_key_usages = vec![Usage::ServerAuth];
    let limit: Change = |one| one.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let constrain: Change = |one| {
        one.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("other.example".to_owned())],
            excluded_subtrees: Vec::new(),
        });
    };
    let extend: Change = |one| {
        let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
        extension.set_criticality(true);
        one.custom_extensions.push(extension);
    };
    let cases: [(&[usize], Change, &str); 9] = [
        (&[leaf], |_| (), ""),
        (
            &[root, middle, leaf],
            |one| one.extended_key_usages = vec![Usage::Any],
            "",
        ),
        (
            &[root, middle, leaf],
            expire,
            "is after 2001-01-01T00:00:00Z",
        ),
        (
            &[root, middle],
            demote,
            "not authorized to sign other certificates",
        ),
        (
            &[root, middle],
            forbid,
            "not authorized to sign other certificates",
        ),
        (&[root, middle, leaf], serve, "incompatible key usage"),
        (&[root], limit, "too many intermediates"),
        (
            &[root, middle],
            constrain,
            "not authorized to sign for this name",
        ),
        (&[middle, leaf], extend, "unhandled critical extension"),
    ];
    for leaf_is_ca in [false, true] {
        for (positions, change, words) in cases {
            for position in positions {
                let mut chain = [("root", true), ("middle", true), ("leaf", leaf_is_ca)]
                    .map(|(name, is_ca)| parameters(name, is_ca));
                let name = SanType::DnsName("db.example".try_into().unwrap());
                chain[leaf].subject_alt_names.push(name);
                change(&mut chain[*position]);
                let outcome = present(&issue(&chain)).await;
                match words {
                    "" => assert_eq!(outcome.accepted().unwrap().common_name, "leaf"),
                    words => outcome.refused(words, "remote error: tls: "),
                }
            }
        }
    }
}

#[tokio::test]
async fn the_comparisons_of_names_with_constraints_are_bounded() {
    for count in [400, 600] {
        let names = || (0..count).map(|number| format!("{number}.test"));
        let mut root = parameters("root", true);
        root.name_constraints = Some(NameConstraints {
            permitted_subtrees: names().map(GeneralSubtree::DnsName).collect(),
            excluded_subtrees: Vec::new(),
        });
        let leaf = CertificateParams::new(names().collect::<Vec<_>>()).unwrap();
        let outcome = present(&issue(&[root, leaf])).await;
        match count {
            400 => drop(outcome.accepted()),
            _ => outcome.refused("too many comparisons", "bad certificate"),
        }
    }
}

#[tokio::test]
async fn a_self_signed_leaf_is_trusted_only_if_it_is_in_the_bundle() {
    for is_ca in [false, true] {
        let [trusted, chain, key] = issue(&[parameters("same", is_ca)]);
        present(&[trusted.clone(), chain, key]).await.accepted();
        let [_, twin, twin_key] = issue(&[parameters("same", is_ca)]);
        present(&[trusted, twin, twin_key])
            .await
            .refused("unknown authority", "");
    }
}

#[tokio::test]
async fn a_renewed_ca_counts_beside_its_expired_predecessor() {
    let key = KeyPair::generate().unwrap();
    let (mut old, new) = (parameters("ca", true), parameters("ca", true));
    old.not_after = date_time_ymd(2001, 1, 1);
    let bundle = [&old, &new]
        .map(|one| one.self_signed(&key).unwrap().pem())
        .concat();
    let leaf_key = KeyPair::generate().unwrap();
    let leaf = parameters("leaf", false).signed_by(&leaf_key, &Issuer::new(old, key));
    present(&[bundle, leaf.unwrap().pem(), leaf_key.serialize_pem()])
        .await
        .accepted();
}

#[tokio::test]
async fn a_version_1_certificate_cannot_issue() {
    let read = |file| std::fs::read_to_string(testdata("client-version-1", file)).unwrap();
    let issuer_key = KeyPair::from_pem(&read("client.key")).unwrap();
    let issuer = Issuer::new(parameters("root", true), issuer_key);
    let key = KeyPair::generate().unwrap();
    let leaf = parameters("admin", false).signed_by(&key, &issuer).unwrap();
    let files = [
        read("ca.crt"),
        leaf.pem() + &read("client.crt"),
        key.serialize_pem(),
    ];
    present(&files)
        .await
        .refused("failed to verify certificate", "remote error");
}

/// The server's verdict on a client that presents `leaf` and signs with the key of `key_form`.
async fn verdict(name: &str, leaf: Vec<u8>, key_form: &str) -> Result<(), String> {
    let server = load(&form(name, "server"));
    let provider = Arc::clone(&server.loaded.provider);
    let key = PrivateKeyDer::from_pem_file(testdata(key_form, "client.key")).unwrap();
    let key = provider.key_provider.load_private_key(key).unwrap();
    let presented = SingleCertAndKey::from(CertifiedKey::new(vec![leaf.into()], key));
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(RootCertStore::empty());
    let mut config = config.with_client_cert_resolver(Arc::new(presented));
    let verifier = crate::verifier::Verifier::new(&server, Some("localhost")).await;
    config.dangerous().set_certificate_verifier(verifier);
    let (near, far) = duplex(64 << 10);
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let connect = connector.connect("localhost".try_into().unwrap(), far);
    let acceptor = server.acceptor(&[]).unwrap();
    let (accepted, _client) = tokio::join!(acceptor.accept(near, None), connect);
    accepted.map(drop).map_err(|error| error.to_string())
}

#[tokio::test]
async fn an_unusual_leaf_is_refused_with_a_changed_name_or_a_foreign_key() {
    for name in ["client-version-1", "one-self-signed-for-all"] {
        let leaf = CertificateDer::from_pem_file(testdata(name, "client.crt"))
            .unwrap()
            .to_vec();
        assert_eq!(verdict(name, leaf.clone(), name).await, Ok(()));
        let error = verdict(name, leaf.clone(), "key-rsa").await.unwrap_err();
        assert!(error.contains("invalid signature by the client"), "{error}");
        let mut changed = leaf;
        let subject = changed
            .windows(4)
            .rposition(|word| word == b"root")
            .unwrap();
        changed[subject] = b'b';
        let error = verdict(name, changed, name).await.unwrap_err();
        assert!(error.contains("unknown authority"), "{error}");
    }
}

#[tokio::test]
async fn allowed_names_select_among_trusted_certificates() {
    let member = load(&form(USUAL, "server"));
    for (common_names, hostnames, is_allowed) in [
        (&["other", "server"][..], &[][..], true),
        (&["Server"], &[], false),
        (&[], &["other", "LOCALHOST"], true),
        (&[], &["127.0.0.1"], true),
        (&[], &["server"], false),
    ] {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let choosy = load(&Settings {
            allowed_common_names: owned(common_names),
            allowed_hostnames: owned(hostnames),
            ..form(USUAL, "server")
        });
        let (as_server, as_client) = (connect(&choosy, &member), connect(&member, &choosy));
        let (words, alert) = (
            "authentication failed",
            "remote error: tls: bad certificate",
        );
        if is_allowed {
            as_server.await.accepted();
            as_client.await.accepted();
        } else {
            as_server.await.refused(words, alert);
            as_client.await.refused(alert, words);
        }
    }
}

#[tokio::test]
async fn a_wildcard_covers_one_label_however_short_its_parent() {
    let mut leaf = parameters("member", false);
    leaf.subject_alt_names = vec![SanType::DnsName("*.etcd".try_into().unwrap())];
    let [root, chain, key] = issue(&[parameters("ca", true), leaf]);
    let client = load(&Settings {
        client_identity: Some(Identity::new(Source::memory(&chain), Source::memory(&key))),
        ..form(USUAL, "client")
    });
    for (host, is_covered) in [("m0.ETCD", true), ("a.m0.etcd", false), ("etcd", false)] {
        let server = load(&Settings {
            trusted_ca: Some(Source::memory(&root)),
            allowed_hostnames: vec![host.to_owned()],
            ..form(USUAL, "server")
        });
        let outcome = connect(&server, &client).await;
        if is_covered {
            outcome.accepted();
        } else {
            outcome.refused("authentication failed", "bad certificate");
        }
    }
}

#[tokio::test]
async fn a_revoked_intermediate_is_refused_even_with_the_name_of_its_root() {
    let mut rolled_over = parameters("ca", true);
    rolled_over.serial_number = Some(0x1234.into());
    let leaf = parameters("client", false);
    let [root, chain, key] = issue(&[parameters("ca", true), rolled_over, leaf]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &chain).unwrap();
    let server = Settings {
        trusted_ca: Some(Source::memory(&root)),
        ..form(USUAL, "server")
    };
    let client = load(&Settings {
        client_identity: Some(Identity::new(Source::memory(&chain), Source::memory(&key))),
        ..form(USUAL, "client")
    });
    connect(&load(&server), &client).await.accepted();
    let server = with_crl(&server, revoking(file.path(), &[1]).der());
    let outcome = connect(&server, &client).await;
    outcome.refused("serial 1234 revoked", "revoked certificate");
}

#[tokio::test]
async fn a_peers_address_must_be_in_its_certificate() {
    let mismatch = "x509: certificate is valid for 127.0.0.2, not 127.0.0.1";
    for (hosts, remote, words) in [
        (&[][..], "127.0.0.1", ""),
        (&["127.0.0.1"], "::ffff:127.0.0.1", ""),
        (&["127.0.0.2", "localhost"], "127.0.0.1", ""),
        (&["127.0.0.2"], "127.0.0.1", mismatch),
        (
            &["*.db.example"],
            "127.0.0.1",
            r#"does not match any of DNSNames ["*.db.example"]"#,
        ),
    ] {
        let hosts: Vec<_> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let leaf = CertificateParams::new(hosts).unwrap();
        let [root, chain, key] = issue(&[parameters("ca", true), leaf]).map(Source::memory);
        let server = load(&Settings {
            trusted_ca: Some(root),
            check_client_address: true,
            ..form(USUAL, "server")
        });
        let client = load(&Settings {
            identity: Some(Identity::new(chain, key)),
            ..form(USUAL, "client")
        });
        let outcome = connect_as(&server, &client, "localhost", remote.parse().ok()).await;
        match words {
            "" => drop(outcome.accepted()),
            words => outcome.refused(words, ""),
        }
    }
}
