//! Files that change under running credentials, and files that are wrong from the start.

use std::{fs, time::Duration};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

use super::{connect, form, load, revoking, testdata};
use crate::{Credentials, Identity, Settings, Source};

const OLD: &str = "key-prime256v1";
const NEW: &str = "key-secp384r1";

fn read(form: &str, file: &str) -> Vec<u8> {
    fs::read(testdata(form, file)).unwrap()
}

#[tokio::test]
async fn the_next_handshake_uses_new_files_and_ignores_broken_ones() {
    let folder = tempfile::tempdir().unwrap();
    let path = |file: &str| folder.path().join(file);
    let write = |file: &str, bytes: &[u8]| fs::write(path(file), bytes).unwrap();
    for file in ["server.crt", "server.key", "ca.crt"] {
        write(file, &read(OLD, file));
    }
    write("list.crl", revoking(&testdata(OLD, "ca.crt"), &[]).der());
    let server = load(&Settings {
        identity: Some(Identity::new(path("server.crt"), path("server.key"))),
        trusted_ca: Some(path("ca.crt").into()),
        crl: Some(path("list.crl").into()),
        ..Settings::default()
    });
    let (old, new) = (load(&form(OLD, "client")), load(&form(NEW, "client")));
    let (certificate, authority) = (read(NEW, "server.crt"), read(NEW, "ca.crt"));
    for broken in [&[][..], &certificate[..200], &certificate] {
        // The last one is whole, but its key has not arrived.
        write("server.crt", broken);
        write("ca.crt", &authority[..200]);
        connect(&server, &old).await.accepted();
    }
    write("server.key", &read(NEW, "server.key"));
    connect(&server, &old)
        .await
        .refused("remote error", "unknown authority");
    connect(&server, &new)
        .await
        .refused("unknown authority", "remote error");
    write("ca.crt", &authority);
    connect(&server, &new).await.accepted();

    let list = revoking(&testdata(NEW, "client.crt"), &[0]);
    write("list.crl", list.der());
    connect(&server, &new).await.refused("revoked", "revoked");
    for broken in [&[][..], &list.der()[..50]] {
        write("list.crl", broken);
        connect(&server, &new).await.refused("revoked", "revoked");
    }
    fs::remove_file(path("list.crl")).unwrap();
    connect(&server, &new).await.refused("revoked", "revoked");
    write("list.crl", revoking(&testdata(OLD, "ca.crt"), &[]).der());
    connect(&server, &new).await.accepted();
}

#[test]
fn a_wrong_file_is_named_with_its_fault() {
    let own = |file| Source::from(testdata(OLD, file));
    let key = read(OLD, "server.key");
    let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\n";
    for (certificate, key, words) in [
        (
            own("server.crt"),
            own("client.key"),
            "client.key is not the key of",
        ),
        (
            own("server.key"),
            own("server.key"),
            "server.key: no certificate in PEM form",
        ),
        (
            own("server.crt"),
            own("server.crt"),
            "server.crt: no private key in PEM form",
        ),
        (
            own("server.crt"),
            own("absent"),
            "absent: no such file or directory",
        ),
        (
            own("server.crt"),
            Source::memory(&key[..key.len() - 40]),
            "the file is incomplete",
        ),
        (
            own("server.crt"),
            Source::memory(encrypted),
            "the private key is encrypted",
        ),
        (
            Source::memory(vec![0; 2 << 20]),
            own("server.key"),
            "larger than the limit",
        ),
    ] {
        let identity = Some(Identity { certificate, key });
        let error = Credentials::load(Settings {
            identity,
            ..Settings::default()
        })
        .unwrap_err();
        assert!(error.to_string().contains(words), "{words}: {error}");
    }
}

#[test]
fn debug_output_holds_no_key() {
    let key = read(OLD, "server.key");
    let identity = Identity::new(testdata(OLD, "server.crt"), Source::memory(&key));
    let identity = Some(identity);
    let shown = format!(
        "{:?}",
        load(&Settings {
            identity,
            ..Settings::default()
        })
    );
    assert!(
        shown.contains(&format!("key: ({} bytes in memory)", key.len())),
        "{shown}"
    );
    assert!(
        !shown.contains("PRIVATE") && !shown.contains("45, 45, 45"),
        "{shown}"
    );
}

#[tokio::test]
async fn a_new_list_ends_the_open_connections_that_it_revokes_and_no_others() {
    let list = tempfile::NamedTempFile::new().unwrap();
    let revoke = |positions| {
        let revoked = revoking(&testdata("intermediate", "client.crt"), positions);
        fs::write(&list, revoked.der()).unwrap();
    };
    revoke(&[]);
    let strict = load(&Settings {
        crl: Some(list.path().into()),
        ..form("intermediate", "server")
    });
    let open = async |role| {
        let (near, far) = duplex(64 << 10);
        let acceptor = strict.acceptor(&[]).unwrap();
        let connector = load(&form("intermediate", role)).connector(&[]);
        let (near, far) = tokio::join!(
            acceptor.accept(near, None),
            connector.connect("localhost", far)
        );
        (near.unwrap(), far.unwrap())
    };
    let (revoked, _client) = open("client").await;
    let (mut kept, mut member) = open("server").await;
    // One task waits to read, and another for room to write.
    let (mut reader, mut writer) = tokio::io::split(revoked);
    let read = tokio::spawn(async move { reader.read_u8().await.map(drop) });
    let write = tokio::spawn(async move { writer.write_all(&vec![0; 1 << 20]).await });
    strict.refresh().await;
    tokio::task::yield_now().await;
    assert!(!read.is_finished() && !write.is_finished());

    revoke(&[0]);
    strict.refresh().await;
    for task in [read, write] {
        let ended = tokio::time::timeout(Duration::from_secs(60), task).await;
        let error = ended.unwrap().unwrap().unwrap_err();
        assert!(error.to_string().ends_with("revoked"), "{error}");
    }
    member.write_u8(7).await.unwrap();
    assert_eq!(kept.read_u8().await.unwrap(), 7);
    // Their common intermediate CA.
    revoke(&[1]);
    strict.refresh().await;
    kept.write_u8(7).await.unwrap_err();
}
