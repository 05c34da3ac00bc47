//! Tests that a service keeps up with its settings while the cluster loses members.
//!
//! `cargo run -p quoin-testkit --example failover`

use std::error::Error;
use std::time::{Duration, Instant};

use quoin_testkit::Cluster;
use quoin_testkit::client::{Client, Config};
use tokio::sync::watch;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The service under test: it publishes each new value of the key `mode`.
async fn start_service(endpoints: Vec<String>) -> Outcome<watch::Receiver<String>> {
    let mut watcher = Client::new(Config::new(endpoints))?.watch("mode").await?;
    let (publish, mode) = watch::channel(String::new());
    tokio::spawn(async move {
        while let Some(Ok(response)) = watcher.next().await {
            for pair in response.events.into_iter().filter_map(|event| event.kv) {
                publish.send_replace(String::from_utf8_lossy(&pair.value).into_owned());
            }
        }
    });
    Ok(mode)
}

/// Writes `value` through the leader, and waits until the service has it.
async fn change_mode(
    cluster: &Cluster,
    mode: &mut watch::Receiver<String>,
    value: &str,
) -> Outcome {
    let change = async {
        // A change of leader can fail a put, and this one is safe to repeat.
        loop {
            let leader = cluster.client_of(cluster.leader().await?);
            if leader.put(("mode", value)).await.is_ok() {
                break;
            }
        }
        mode.wait_for(|seen| seen == value).await?;
        Ok(())
    };
    tokio::time::timeout(Duration::from_secs(60), change).await?
}

// In a test suite, this is a `#[tokio::test]`.
#[tokio::main(flavor = "current_thread")]
#[expect(clippy::print_stdout, reason = "an example shows what it does")]
async fn main() -> Outcome {
    let began = Instant::now();
    let mut cluster = Cluster::start(3).await?;
    println!("three members serve after {:.0?}", began.elapsed());
    let mut mode = start_service(cluster.endpoints()).await?;

    // Whichever member the service watches, it loses that member at some point.
    for member in 0..3 {
        cluster.stop(member).await;
        change_mode(&cluster, &mut mode, &format!("without {member}")).await?;
        cluster.restart(member).await?;
        cluster.ready().await?;
        println!("the service kept up while member {member} was stopped");
    }

    let leader = cluster.leader().await?;
    cluster.cut_off(leader);
    change_mode(&cluster, &mut mode, "partitioned").await?;
    println!("the service kept up while the leader was cut off");
    Ok(())
}
