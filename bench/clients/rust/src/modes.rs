//! The modes of a client's program, as bench/src/clients/worker.rs describes them.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

pub const KEY: &str = "key";
pub const VALUE: &[u8] = &[b'v'; 256];
pub const TTL: Duration = Duration::from_secs(6);
const LIMIT: Duration = Duration::from_secs(2);

/// A client with its default settings. `None` is any failure.
pub trait Library: Clone + Send + 'static {
    async fn connect(endpoints: &[&str]) -> Option<Self>;
    fn call(&mut self, is_put: bool) -> impl Future<Output = Option<()>> + Send;
    async fn print_events(self) -> Option<()>;
    async fn print_renewals(self) -> Option<()>;
}

pub async fn run<L: Library>() {
    let arguments = Vec::from_iter(std::env::args());
    let (mode, endpoints) = (
        arguments[1].as_str(),
        Vec::from_iter(arguments[2].split(',')),
    );
    let tasks_count = arguments[3].parse().expect("a number of tasks");
    let client = L::connect(&endpoints).await.expect("valid endpoints");
    let clients = vec![client.clone(); tasks_count].into_iter();
    match mode {
        "reads" | "writes" => {
            JoinSet::from_iter(clients.map(|it| repeat(it, mode == "writes")))
                .join_all()
                .await;
        }
        "commands" => loop {
            report(async { L::connect(&endpoints).await?.call(true).await }).await;
        },
        "follow" => {
            tokio::join!(
                client.clone().print_events(),
                client.clone().print_renewals(),
                repeat(client, false)
            );
        }
        _ => {
            let counts = JoinSet::from_iter(clients.map(|it| count(it, mode == "put")))
                .join_all()
                .await;
            println!("calls {}", counts.iter().sum::<u64>());
            std::future::pending().await
        }
    }
}

async fn repeat(mut client: impl Library, is_put: bool) {
    loop {
        report(client.call(is_put)).await;
    }
}

async fn report(call: impl Future<Output = Option<()>>) {
    let is_answered = timeout(LIMIT, call).await == Ok(Some(()));
    println!("{}", if is_answered { "answered" } else { "failed" });
    sleep(Duration::from_millis(5)).await;
}

async fn count(mut client: impl Library, is_put: bool) -> u64 {
    let (began, mut count) = (Instant::now(), 0);
    while began.elapsed() < Duration::from_secs(1) {
        timeout(LIMIT, client.call(is_put))
            .await
            .ok()
            .flatten()
            .expect("an answer");
        count += 1;
    }
    count
}
