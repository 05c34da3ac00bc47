//! The TLS flags and their forms in a configuration file: meaning, refusals and warnings.

use std::path::Path;

use quoin_server::config::{LoadError, Loaded, load};

fn loaded(flags: &str) -> Result<Loaded, LoadError> {
    let arguments: Vec<_> = flags.split(' ').map(str::to_owned).collect();
    load(&arguments, &[])
}

#[test]
fn contradictory_flags_are_refused_in_etcds_words() {
    for (flags, words) in [
        (
            "--tls-min-version=TLS1.1",
            r#"unexpected TLS version "TLS1.1" (must be one of"#,
        ),
        (
            "--tls-min-version=TLS1.3 --tls-max-version=TLS1.2",
            "(TLS1.3) is greater than max",
        ),
        (
            "--tls-min-version=TLS1.3 --cipher-suites=X",
            "cipher suites cannot be configured",
        ),
        ("--cipher-suites=X", r#"unexpected TLS cipher suite "X""#),
        ("--cert-file=a", "KeyFile and CertFile must both be present"),
        (
            "--peer-client-key-file=a",
            "set both --peer-client-key-file and",
        ),
        (
            "--listen-peer-urls=https://127.0.0.1:1",
            "cannot listen on TLS for 127.0.0.1:1",
        ),
        (
            "--listen-client-http-urls=unixs://a:1",
            "provided for client url unixs://a:1",
        ),
        (
            "--listen-metrics-urls=https://127.0.0.1:1",
            "provided for metrics secure url",
        ),
        (
            "--listen-client-http-urls=https://localhost:2379",
            "cannot bind both",
        ),
        (
            "--peer-cert-allowed-cn=a --peer-cert-allowed-hostname=b",
            "mutually exclusive",
        ),
    ] {
        let error = match loaded(flags).unwrap_err() {
            LoadError::Refused { error, .. } => error,
            LoadError::Fatal { notice, .. } => notice.fields[0].1.clone(),
            other => format!("{other:?}"),
        };
        assert!(error.contains(words), "{flags}: {error}");
    }
}

#[test]
fn a_flag_that_protects_nothing_gets_a_warning() {
    for (flags, words) in [
        (
            "--cert-file=a --key-file=b",
            "scheme is HTTP while key and cert files are present",
        ),
        (
            "--cert-file=a --key-file=b --auto-tls",
            "ignoring client auto TLS since certs given",
        ),
        (
            "--peer-client-cert-auth",
            "scheme is HTTP while --peer-client-cert-auth",
        ),
        ("--client-cert-auth", "every CA that the system trusts"),
        (
            "--client-crl-file=a",
            "do not restrict incoming connections",
        ),
        (
            "--peer-auto-tls --peer-trusted-ca-file=a",
            "peer certificates are not verified",
        ),
        (
            "--cipher-suites=TLS_RSA_WITH_AES_128_GCM_SHA256",
            "cipher suite is not offered",
        ),
    ] {
        let notices = loaded(flags).unwrap().notices;
        let is_said = notices.iter().any(|notice| notice.message.contains(words));
        assert!(is_said, "{flags}: {notices:?}");
    }
}

#[test]
fn cipher_suites_that_leave_no_version_do_not_stop_a_plain_text_member() {
    let flags = "--cipher-suites=TLS_RSA_WITH_AES_128_GCM_SHA256 --tls-max-version=TLS1.2";
    let peer = loaded(flags).unwrap().config.tls.peer;
    quoin_tls::Credentials::load(peer.settings).unwrap();
}

#[test]
fn the_maps_of_a_configuration_file_reach_their_sides() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "client-transport-security:\n  trusted-ca-file: ca\n  allowed-cn: [a, b]\n\
                peer-transport-security:\n  client-cert-file: c\n  client-key-file: k\n  \
                client-cert-auth: true\n  allowed-hostname: [h]\n  \
                skip-client-san-verification: true\n";
    std::fs::write(&file, text).unwrap();
    let flags = format!("--config-file={}", file.path().display());
    let tls = loaded(&flags).unwrap().config.tls;
    let (client, peer) = (tls.client.settings, tls.peer.settings);
    assert_eq!(client.trusted_ca, Some(Path::new("ca").into()));
    assert_eq!(client.allowed_common_names, ["a", "b"]);
    assert!(!client.client_cert_auth && peer.client_cert_auth);
    assert_eq!(peer.client_identity.unwrap().key, Path::new("k").into());
    assert_eq!(peer.allowed_hostnames, ["h"]);
    assert!(!peer.check_client_address);
    let default = loaded("--name=a").unwrap().config.tls.peer.settings;
    assert!(default.check_client_address && !default.skip_verify);
}
