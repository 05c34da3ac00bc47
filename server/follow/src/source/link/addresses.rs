//! Tries each address of a name in `--follow`, because they may lead to different members.

use std::net::SocketAddr;

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::time::timeout;

use super::{Connection, DIAL_TIMEOUT, Link};
use crate::error::{Error, Result};

/// Those of a large cluster, on IPv4 and IPv6.
const ADDRESSES_MAX: usize = 16;

impl Link {
    /// Runs `attempt` at all addresses of an endpoint, or with `None` if the transport has none.
    pub(super) async fn at_any_address<T, Attempt: Future<Output = Result<T>>>(
        &self,
        position: usize,
        attempt: impl Fn(Option<SocketAddr>) -> Attempt,
    ) -> Result<T> {
        let mut addresses = self.addresses(position).await?.into_iter();
        let mut attempts = FuturesUnordered::from_iter([attempt(addresses.next())]);
        attempts.extend(addresses.map(Some).map(attempt));
        first_success(attempts).await
    }

    /// A connection to each address of `member`'s name, if that has several. A dial takes the
    /// fastest, which may always be in the same half of a split source.
    pub(super) async fn namesakes(&self, member: &Connection) -> Vec<Connection> {
        let greet = async |address| {
            let greeted = timeout(DIAL_TIMEOUT, self.greet_at(member.position, Some(address)));
            let (mut namesake, _) = greeted.await.ok()?.ok()?;
            namesake.endpoint = format!("{} at {address}", member.endpoint);
            Some(namesake)
        };
        let addresses = self.addresses(member.position).await.unwrap_or_default();
        if addresses.len() < 2 {
            return Vec::new();
        }
        let greeted = join_all(addresses.into_iter().map(greet)).await;
        greeted.into_iter().flatten().collect()
    }

    async fn addresses(&self, position: usize) -> Result<Vec<SocketAddr>> {
        let mut found = self
            .reach(position, self.source.dial.addresses(position))
            .await?;
        found.truncate(ADDRESSES_MAX);
        Ok(found)
    }
}

/// Without a success, the error that shows the most life: the source passes for stopped only if
/// every address says so.
async fn first_success<T>(
    mut attempts: FuturesUnordered<impl Future<Output = Result<T>>>,
) -> Result<T> {
    let mut errors = Vec::new();
    while let Some(outcome) = attempts.next().await {
        match outcome {
            Ok(found) => return Ok(found),
            Err(error) => errors.push(error),
        }
    }
    let telling = errors.into_iter().max_by_key(|it| match it {
        Error::NotSent { .. } => 0,
        Error::OwnCluster(_) => 1,
        Error::Silent { .. } => 2,
        _ => 3,
    });
    Err(telling.expect("the caller makes at least one attempt"))
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn a_refused_address_hides_neither_an_unreachable_one_nor_one_that_serves() {
        let outcome = |kind| {
            let (endpoint, reason) = Default::default();
            ready(match kind {
                'r' => Err(Error::NotSent { endpoint, reason }),
                'u' => Err(Error::Silent { endpoint, reason }),
                _ => Ok(()),
            })
        };
        for (kinds, expected) in [
            ("rr", Err(false)),
            ("ru", Err(true)),
            ("ur", Err(true)),
            ("rus", Ok(())),
        ] {
            let found = first_success(kinds.chars().map(outcome).collect()).await;
            assert_eq!(
                found.map_err(|it| it.is_inconclusive()),
                expected,
                "{kinds}"
            );
        }
    }
}
