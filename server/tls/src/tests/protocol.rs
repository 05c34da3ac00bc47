//! Versions, cipher suites, missing certificates, plain text and silence.

use std::os::unix::fs::PermissionsExt;

use tokio::io::{AsyncWriteExt, duplex};

use super::{connect, connect_as, form, load};
use crate::{Cause, Credentials, Settings, Version, self_signed};

fn usual(role: &str) -> Settings {
    form("key-prime256v1", role)
}

#[tokio::test]
async fn a_client_certificate_is_required_only_with_a_ca() {
    let anonymous = load(&Settings {
        identity: None,
        ..usual("client")
    });
    let outcome = connect(&load(&usual("server")), &anonymous).await;
    outcome.refused(
        "client didn't provide a certificate",
        "tls: certificate required",
    );
    let open = load(&Settings {
        trusted_ca: None,
        ..usual("server")
    });
    assert_eq!(connect(&open, &anonymous).await.accepted(), None);
    assert_eq!(
        connect(&open, &load(&usual("client"))).await.accepted(),
        None
    );
}

#[tokio::test]
async fn without_a_ca_only_the_systems_are_trusted() {
    let open = Settings {
        trusted_ca: None,
        ..usual("server")
    };
    let outcome = connect(&load(&open), &load(&Settings::default())).await;
    outcome.refused("unknown certificate authority", "unknown authority");
    let demanding = load(&Settings {
        client_cert_auth: true,
        ..open
    });
    connect(&demanding, &load(&usual("client")))
        .await
        .refused("unknown authority", "");
}

#[tokio::test]
async fn the_server_name_setting_replaces_the_dialed_host() {
    let server_name = Some("localhost".to_owned());
    let client = load(&Settings {
        server_name,
        ..usual("client")
    });
    connect_as(&load(&usual("server")), &client, "10.0.0.1", None)
        .await
        .accepted();
}

#[tokio::test]
async fn versions_and_suites_must_overlap() {
    let old = |role, suite: &str| Settings {
        max_version: Some(Version::Tls12),
        cipher_suites: vec![format!("TLS_ECDHE_ECDSA_WITH_{suite}")],
        ..usual(role)
    };
    let server = load(&old("server", "CHACHA20_POLY1305"));
    connect(&server, &load(&old("client", "CHACHA20_POLY1305_SHA256")))
        .await
        .accepted();
    let client = load(&old("client", "AES_128_GCM_SHA256"));
    connect(&server, &client)
        .await
        .refused("no cipher suite supported", "handshake failure");
    let min_version = Some(Version::Tls13);
    let new = load(&Settings {
        min_version,
        ..usual("server")
    });
    connect(&new, &client)
        .await
        .refused("only unsupported versions", "protocol version");
    let error = Credentials::load(old("server", "AES_128_CBC_SHA")).unwrap_err();
    assert!(
        error.to_string().starts_with("no TLS version is left"),
        "{error}"
    );
}

#[tokio::test]
async fn plain_text_is_named_on_either_side() {
    let credentials = load(&usual("server"));
    let (near, mut far) = duplex(1 << 16);
    far.write_all(b"GET /health HTTP/1.1\r\n\r\n")
        .await
        .unwrap();
    let error = credentials
        .acceptor(&[])
        .unwrap()
        .accept(near, None)
        .await
        .unwrap_err();
    assert!(
        error.to_string().ends_with("plain text to a TLS port"),
        "{error}"
    );
    let (near, mut far) = duplex(1 << 16);
    far.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        .await
        .unwrap();
    let error = credentials
        .connector(&[])
        .connect("localhost", near)
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .ends_with("speaks plain text on this port"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_is_given_up() {
    let acceptor = load(&usual("server")).acceptor(&[]).unwrap();
    let (near, _far) = duplex(64);
    assert_eq!(
        acceptor.accept(near, None).await.unwrap_err().cause,
        Cause::Timeout
    );
}

#[tokio::test]
async fn a_generated_certificate_is_private_kept_and_valid_for_its_hosts() {
    let folder = tempfile::tempdir().unwrap();
    let (directory, hosts) = (folder.path().join("peer"), ["::1".to_owned()]);
    assert!(self_signed(&directory, &hosts, 0).is_err());
    let identity = self_signed(&directory, &hosts, 2).unwrap();
    let key = std::fs::read(directory.join("key.pem")).unwrap();
    let mode = directory
        .join("key.pem")
        .metadata()
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    assert_eq!(self_signed(&directory, &hosts, u64::MAX).unwrap(), identity);
    assert_eq!(std::fs::read(directory.join("key.pem")).unwrap(), key);
    self_signed(&folder.path().join("long"), &[], u64::MAX).unwrap();
    let both = load(&Settings {
        trusted_ca: Some(identity.certificate.clone()),
        identity: Some(identity),
        ..Settings::default()
    });
    assert_eq!((both.expiries()[0].seconds_left + 3600) / 86_400, 730);
    connect_as(&both, &both, "[::1]", None).await.accepted();
}
