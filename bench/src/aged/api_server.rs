//! The time until a real kube-apiserver is ready, and has all objects in its watch cache.

use std::{
    fs,
    net::TcpListener,
    path::Path,
    time::{Duration, Instant},
};

use quoin_tests::process::Process;
use tokio::process::Command;

use super::member::Member;
use crate::report::table::Target;
use crate::{Error, Result, error::ensure};

const READY_MAX: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The server refuses this list until its watch cache is filled.
const CACHED_LIST: &str = "api/v1/namespaces/default/configmaps?resourceVersion=0";

pub(super) async fn measure(member: &mut Member<'_>, program: &Path) -> Result<()> {
    let folder = tempfile::tempdir().map_err(Error::io("kube-apiserver's folder"))?;
    let home = folder.path().display();
    let missing = || Error::Check("openssl makes no key".to_owned());
    output("openssl", &["genrsa", "-out", &format!("{home}/key")])
        .await?
        .ok_or_else(missing)?;
    let token = output("openssl", &["rand", "-hex", "16"])
        .await?
        .ok_or_else(missing)?;
    fs::write(
        format!("{home}/tokens"),
        format!("{token},bench,1,system:masters"),
    )
    .map_err(Error::io("tokens"))?;
    let free = TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr());
    let port = free.map_err(Error::io("a free port"))?.port();
    let flags = [
        format!("--etcd-servers=http://{}", member.address),
        format!("--secure-port={port}"),
        format!("--cert-dir={home}"),
        format!("--token-auth-file={home}/tokens"),
        format!("--service-account-key-file={home}/key"),
        format!("--service-account-signing-key-file={home}/key"),
        "--service-account-issuer=bench".to_owned(),
        "--bind-address=127.0.0.1".to_owned(),
        "--advertise-address=127.0.0.1".to_owned(),
        "--endpoint-reconciler-type=none".to_owned(),
    ];
    let (before, began, log) = (member.usage()?, Instant::now(), folder.path().join("log"));
    let mut server = Process::spawn("kube-apiserver", program, &flags.map(Into::into), &[], &log)?;
    for path in ["readyz", CACHED_LIST] {
        let url = format!("https://127.0.0.1:{port}/{path}");
        while output(
            "curl",
            &["-fk", "--noproxy", "*", "--oauth2-bearer", &token, &url],
        )
        .await?
        .is_none()
        {
            if server.ended().is_some() {
                return Err(server.ended_error().into());
            }
            ensure(began.elapsed() < READY_MAX, || format!("{url} fails"))?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    let (took, spent) = (began.elapsed(), member.usage()?.cpu - before.cpu);
    member.record_both("kube-apiserver is ready, s", [1.0; 2], took.as_secs_f64());
    member.record(
        "the store's CPU for that, s",
        Target::OfEtcd(1.0),
        spent.as_secs_f64(),
    );
    Ok(())
}

/// What a program prints; `None` if it fails.
async fn output(program: &str, arguments: &[&str]) -> Result<Option<String>> {
    let ended = Command::new(program)
        .args(arguments)
        .output()
        .await
        .map_err(Error::io(program))?;
    Ok(ended
        .status
        .success()
        .then(|| String::from_utf8_lossy(&ended.stdout).trim().to_owned()))
}
