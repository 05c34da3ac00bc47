//! Asks each member how full its quota is, because members' flags and volumes may differ.

use std::time::{Duration, Instant};

use quoin_client::proto::etcdserverpb::{Member, StatusResponse};
use quoin_client::{Client, Error};

use crate::metrics::Metrics;
use crate::one_member;

/// One member's answer.
#[derive(Debug)]
pub(crate) struct Usage {
    pub(crate) status: StatusResponse,
    /// Those of its quota and volumes; empty if it does not tell.
    pub(crate) metrics: Metrics,
}

impl Usage {
    async fn ask(member: &Client) -> Result<Self, Error> {
        let (status, space) = member.status_and_space().await?;
        let metrics = match space {
            Some(pairs) => Metrics::of_status(&pairs),
            // Before 0.12.16 only the page has them, and a load balancer may show another member's.
            None => Some(Metrics(member.metrics().await.unwrap_or_default()))
                .filter(|it| it.member_id() == status.header.map(|it| it.member_id))
                .unwrap_or_default(),
        };
        Ok(Self { status, metrics })
    }

    /// Asks the member behind `client` and then all others, within `limit` if they are near.
    /// Passes a sentence to `warn` for what stays unchecked.
    pub(crate) async fn of_all(
        client: &Client,
        limit: Duration,
        mut warn: impl FnMut(&str),
    ) -> Result<Vec<Self>, Error> {
        let began = Instant::now();
        let mut usages = vec![Self::ask(client).await?];
        // A new connection with TLS and a login takes about eight round trips.
        let limit = limit + (8 * began.elapsed()).min(4 * limit);
        let known_id = usages[0].member_id();
        let is_due = |it: &Member| it.id != known_id && !it.client_urls.is_empty();
        let ask = async |member| Self::ask(&member).await.ok();
        for (id, answer) in one_member::ask_each(client, is_due, limit, ask).await? {
            match answer {
                Some(usage) if usage.member_id() == id => usages.push(usage),
                _ => warn(&format!(
                    "Member {id:x} does not answer at its client URLs, so its quota and its \
                     volumes are unchecked."
                )),
            }
        }
        for usage in usages.iter().filter(|it| it.metrics.0.is_empty()) {
            warn(&format!(
                "Member {:x} shows no /metrics at its client URLs, so its volumes are unchecked. \
                 `quoinctl status` checks them with --metrics-endpoints.",
                usage.member_id()
            ));
        }
        Ok(usages)
    }

    pub(crate) fn member_id(&self) -> u64 {
        self.status.header.unwrap_or_default().member_id
    }

    /// `None` without a quota.
    pub(crate) fn quota_percent(&self) -> Option<i64> {
        let used = self.metrics.value("quoin_quota_used_bytes");
        let used_bytes = used.map_or(self.status.db_size_in_use, |it| it as i64);
        let quota_bytes = self.status.db_size_quota;
        (quota_bytes > 0).then(|| used_bytes.saturating_mul(100) / quota_bytes)
    }
}
