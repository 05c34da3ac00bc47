//! Every committed form of certificate is accepted, and is still refused for each real fault.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::{connect, connect_as, form, load, revoking, testdata, with_crl};
use crate::{Settings, Version};

fn forms() -> Vec<String> {
    let entries = std::fs::read_dir(testdata("", "")).unwrap().flatten();
    let folders = entries.filter(|entry| entry.path().is_dir());
    let names: Vec<_> = folders
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    assert_eq!(names.len(), 13);
    names
}

#[tokio::test]
async fn each_form_is_accepted_in_both_roles_and_both_versions() {
    for name in forms() {
        for version in [Version::Tls12, Version::Tls13] {
            let only = |role| {
                load(&Settings {
                    min_version: Some(version),
                    max_version: Some(version),
                    ..form(&name, role)
                })
            };
            let (server, client) = (only("server"), only("client"));
            let peer = connect(&server, &client).await.accepted().unwrap();
            assert_eq!(peer.common_name, "root", "{name}");
            // Between members, the server's certificate is the client's too.
            let address = "127.0.0.1".parse().ok();
            let peer = connect_as(&server, &server, "127.0.0.1", address).await;
            let peer = peer.accepted().unwrap();
            assert_eq!(peer.dns_names, ["localhost"], "{name}");
            assert_eq!(peer.ip_addresses.first(), address.as_ref(), "{name}");
        }
    }
}

#[tokio::test]
async fn each_form_is_refused_outside_its_validity() {
    let late = SystemTime::now() + Duration::from_secs(40_000 * 86_400);
    for name in forms() {
        let (server, client) = (load(&form(&name, "server")), load(&form(&name, "client")));
        for (time, words) in [(late, "is after 2"), (UNIX_EPOCH, "is before 2")] {
            let alert = "remote error: tls: expired certificate";
            connect(&server.at_time(time), &client)
                .await
                .refused(words, alert);
            connect(&server, &client.at_time(time))
                .await
                .refused(alert, words);
        }
    }
}

#[tokio::test]
async fn each_form_is_refused_when_revoked() {
    let (words, alert) = ("revoked", "remote error: tls: revoked certificate");
    for name in forms() {
        let (server, client) = (form(&name, "server"), form(&name, "client"));
        let list = |file, positions| revoking(&testdata(&name, file), positions);
        let strict = with_crl(&server, list("client.crt", &[0]).der());
        connect(&strict, &load(&client)).await.refused(words, alert);
        let strict = with_crl(&client, list("server.crt", &[0]).pem().unwrap());
        connect(&load(&server), &strict).await.refused(alert, words);
        let others = revoking(&testdata("intermediate", "server.crt"), &[0]);
        connect(&with_crl(&server, others.der()), &load(&client))
            .await
            .accepted();
    }
    let intermediate = revoking(&testdata("intermediate", "client.crt"), &[1]);
    let strict = with_crl(&form("intermediate", "server"), intermediate.der());
    let client = load(&form("intermediate", "client"));
    connect(&strict, &client).await.refused(words, alert);
}

#[tokio::test]
async fn each_form_is_refused_under_another_ca() {
    let words = "x509: certificate signed by unknown authority";
    let alert = "remote error: tls: unknown certificate authority";
    for name in forms() {
        // Nearly all of these CAs have the same name, so the signature has to decide.
        let other = match name.as_str() {
            "key-rsa" => "key-rsa-pkcs1",
            "key-rsa-pkcs1" => "key-rsa",
            "key-prime256v1" => "windows-line-ends",
            _ => "key-prime256v1",
        };
        let distrusting = |role| {
            load(&Settings {
                trusted_ca: Some(testdata(other, "ca.crt").into()),
                ..form(&name, role)
            })
        };
        let (server, client) = (load(&form(&name, "server")), load(&form(&name, "client")));
        connect(&distrusting("server"), &client)
            .await
            .refused(words, alert);
        connect(&server, &distrusting("client"))
            .await
            .refused(alert, words);
    }
}

#[tokio::test]
async fn each_form_is_refused_under_a_name_that_it_lacks() {
    let alert = "remote error: tls: bad certificate";
    for name in forms() {
        let (server, client) = (load(&form(&name, "server")), load(&form(&name, "client")));
        for (host, valid) in [("10.0.0.1", "127.0.0.1"), ("db.example", "localhost")] {
            let words = format!("x509: certificate is valid for {valid}, not {host}");
            connect_as(&server, &client, host, None)
                .await
                .refused(alert, &words);
        }
        let choosy = load(&Settings {
            allowed_common_names: vec!["admin".to_owned()],
            ..form(&name, "server")
        });
        let words = "client certificate authentication failed";
        connect(&choosy, &client).await.refused(words, alert);
    }
}

#[tokio::test]
async fn a_version_1_server_has_no_names_and_needs_verification_off() {
    let settings = form("client-version-1", "client");
    let server = load(&settings);
    let outcome = connect_as(&server, &server, "root", None).await;
    outcome.refused("bad certificate", "relies on legacy Common Name field");
    let skip_verify = true;
    let client = load(&Settings {
        skip_verify,
        ..settings
    });
    connect(&server, &client).await.accepted();
}
