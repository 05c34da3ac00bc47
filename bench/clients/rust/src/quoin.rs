//! The benchmark's program for the crate quoin-client.

mod modes;

use modes::{KEY, Library, TTL, VALUE};
use quoin_client::{Client, Config};

#[tokio::main]
async fn main() {
    modes::run::<Client>().await;
}

impl Library for Client {
    async fn connect(endpoints: &[&str]) -> Option<Self> {
        Self::new(Config::new(endpoints.to_vec())).ok()
    }

    async fn call(&mut self, is_put: bool) -> Option<()> {
        match is_put {
            true => self.put((KEY, VALUE)).await.ok().map(drop),
            false => self.get(KEY).await.ok().map(drop),
        }
    }

    async fn print_events(self) -> Option<()> {
        let mut watcher = self.watch(KEY).await.ok()?;
        loop {
            watcher
                .next()
                .await?
                .ok()?
                .events
                .iter()
                .for_each(|_| println!("event"));
        }
    }

    async fn print_renewals(self) -> Option<()> {
        let mut keeper = self.keep_alive(self.grant(TTL).await.ok()?).await.ok()?;
        loop {
            keeper.renewed().await?;
            println!("renewal");
        }
    }
}
