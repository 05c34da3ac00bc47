//! Leads a group of processes, on a cluster with mutual TLS and authentication.
//!
//! Start it twice with different names: the second one takes over when the first resigns.
//! `cargo run -p quoin-client --example secure_election -- https://127.0.0.1:2379 DIR NAME`
//!
//! `DIR` holds `ca.crt`, `client.crt` and `client.key`. With `APP_USER` and `APP_PASSWORD`
//! in the environment the example logs in; otherwise the certificate's common name is the
//! user. The user needs read and write access to the prefix `example-election/`.

use std::env;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use quoin_client::recipe::Election;
use quoin_client::{Client, Config, Tls};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [endpoint, folder, name] = &arguments[..] else {
        return Err("usage: secure_election ENDPOINT DIR NAME".into());
    };
    let folder = Path::new(folder);
    let tls = Tls::new()
        .ca_file(folder.join("ca.crt"))
        .identity_files(folder.join("client.crt"), folder.join("client.key"));
    let mut builder = Client::builder(Config::new([endpoint])).tls(tls);
    if let (Ok(user), Ok(password)) = (env::var("APP_USER"), env::var("APP_PASSWORD")) {
        builder = builder.user(user, password);
    }
    let client = builder.build()?;

    let election = Election::new(&client, "example-election");
    if let Some(leader) = election.leader().await? {
        let leader = String::from_utf8_lossy(leader.value());
        print(&format!("waiting behind {leader}"));
    }

    // If this process dies, its lease expires and the next candidate leads.
    let lease = client.grant(Duration::from_secs(10)).await?;
    let mut keeper = client.keep_alive(lease).await?;
    let leadership = election.campaign(lease, name.clone()).await?;
    print("leading for five seconds");
    tokio::select! {
        () = tokio::time::sleep(Duration::from_secs(5)) => {}
        reason = keeper.lost() => return Err(reason.into()),
    }

    leadership.resign().await?;
    client.revoke(lease).await?;
    print("resigned");
    Ok(())
}

#[expect(clippy::print_stdout, reason = "an example shows what it does")]
fn print(line: &str) {
    println!("{line}");
}
