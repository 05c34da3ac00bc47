//! One address for all members, like a Kubernetes Service whose readiness probes notice nothing.

use std::hash::{BuildHasher as _, RandomState};

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::{Error, Result};

/// A TCP balancer. Dropping it closes its connections.
#[derive(Debug)]
pub struct OneName {
    /// With the members' scheme.
    pub url: String,
    _task: JoinSet<()>,
}

impl OneName {
    /// Passes each connection to a random one of the present `urls`.
    ///
    /// # Errors
    /// No port is free.
    pub async fn start(urls: impl Fn() -> Vec<String> + Send + 'static) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")
            .await
            .map_err(Error::io("a balancer"))?;
        let address = listener.local_addr().map_err(Error::io("a balancer"))?;
        let is_secure = urls().iter().any(|it| it.starts_with("https"));
        let url = format!("{}://{address}", if is_secure { "https" } else { "http" });
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                let order = RandomState::new();
                let chosen = urls().into_iter().min_by_key(|it| order.hash_one(it));
                connections.spawn(relay(near, chosen.unwrap_or_default()));
            }
        });
        Ok(Self { url, _task: task })
    }
}

async fn relay(mut near: TcpStream, url: String) -> std::io::Result<()> {
    let mut far = TcpStream::connect(url.rsplit('/').next().unwrap_or_default()).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut near, &mut far)
        .await
        .map(drop)
}
