//! The benchmark's program for the crate etcd-client.

mod modes;

use etcd_client::Client;
use modes::{KEY, Library, TTL, VALUE};

#[tokio::main]
async fn main() {
    modes::run::<Client>().await;
}

impl Library for Client {
    async fn connect(endpoints: &[&str]) -> Option<Self> {
        Self::connect(endpoints, None).await.ok()
    }

    async fn call(&mut self, is_put: bool) -> Option<()> {
        match is_put {
            true => self.put(KEY, VALUE, None).await.ok().map(drop),
            false => self.get(KEY, None).await.ok().map(drop),
        }
    }

    async fn print_events(mut self) -> Option<()> {
        let mut stream = self.watch(KEY, None).await.ok()?;
        loop {
            stream
                .message()
                .await
                .ok()??
                .events()
                .iter()
                .for_each(|_| println!("event"));
        }
    }

    async fn print_renewals(mut self) -> Option<()> {
        let lease = self.lease_grant(TTL.as_secs() as i64, None).await.ok()?;
        let (mut keeper, mut replies) = self.lease_keep_alive(lease.id()).await.ok()?;
        loop {
            keeper.keep_alive().await.ok()?;
            replies.message().await.ok()?.filter(|it| it.ttl() > 0)?;
            println!("renewal");
            tokio::time::sleep(TTL / 3).await;
        }
    }
}
