//! A small service and its fault test: `cargo run -p quoin-testkit --example service`.
//!
//! Several copies of the service run, and the elected one writes a report. It reads its
//! configuration from a cache, and each of its writes is fenced by the election.

use std::time::Duration;

use quoin_testkit::Cluster;
use quoin_testkit::client::recipe::{Lock, PrefixCache, Session};
use quoin_testkit::client::{Client, Error, Put, Txn, Watcher};
use tokio::time::{sleep, timeout};

type Failure = Box<dyn std::error::Error>;

const INTERVAL: Duration = Duration::from_millis(100);

/// Runs one copy until it is dropped. After any failure it campaigns again.
async fn serve(client: Client, config: PrefixCache, name: &str) {
    loop {
        let _lost_because = campaign(&client, &config, name).await;
        sleep(INTERVAL).await;
    }
}

/// Dropping the session and the lock resigns.
async fn campaign(client: &Client, config: &PrefixCache, name: &str) -> Result<(), Error> {
    let session = Session::new(client, Duration::from_secs(3)).await?;
    let office = session.campaign("reporter", name).await?;
    tokio::select! {
        () = office.lost() => Err(Error::NotElected),
        failed = report(client, config, &office, name) => failed,
    }
}

async fn report(
    client: &Client,
    config: &PrefixCache,
    office: &Lock,
    name: &str,
) -> Result<(), Error> {
    loop {
        let title = config.get("config/title")?.unwrap_or_default().value;
        // Another system would get this token, and refuse one that is below the highest it has had.
        let token = office.create_revision();
        let write = Put::new(
            "report",
            format!("{token} {name}: {}", title.escape_ascii()),
        );
        // The store checks the office itself, also for a write that arrives late.
        if !client
            .txn(
                Txn::new()
                    .when(office.is_held())
                    .when(office.is_first())
                    .then(write),
            )
            .await?
            .succeeded
        {
            return Err(Error::NotElected);
        }
        sleep(INTERVAL).await;
    }
}

/// Follows the reports, and checks that no former leader writes one.
struct Audit {
    reports: Watcher,
    token: i64,
}

impl Audit {
    async fn expect(&mut self, ending: &str) -> Result<(), Failure> {
        let mut is_seen = false;
        while !is_seen {
            let events = self.reports.next().await.ok_or(Error::Closed)??.events;
            for pair in events.into_iter().filter_map(|event| event.kv) {
                let (token, text) = pair.value_str()?.split_once(' ').ok_or("no token")?;
                assert!(token.parse::<i64>()? >= self.token, "a former leader wrote");
                (self.token, is_seen) = (token.parse()?, is_seen || text.ends_with(ending));
            }
        }
        Ok(())
    }
}

async fn test() -> Result<(), Failure> {
    let mut cluster = Cluster::start(3).await?;
    let (client, link) = (cluster.client(), cluster.link().await?);
    let mut audit = Audit {
        reports: client.watch("report").await?,
        token: 0,
    };
    let start = async |client: Client, name: &'static str| {
        let config = PrefixCache::new(&client, "config/").await?;
        Ok::<_, Error>(tokio::spawn(serve(client, config, name)))
    };
    client.put(("config/title", "daily")).await?;
    start(link.client(), "first").await?;
    audit.expect("first: daily").await?;

    // The first copy is cut off with a write in flight, which arrives after the second has begun.
    let second = start(cluster.client(), "second").await?;
    link.cut();
    audit.expect("second: daily").await?;
    link.reconnect();

    let leader = cluster.leader().await?;
    cluster.crash(leader).await;
    second.abort();
    // This put may be repeated whatever its outcome was.
    while client.put(("config/title", "weekly")).await.is_err() {}
    audit.expect("first: weekly").await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    timeout(Duration::from_secs(120), test()).await?
}
