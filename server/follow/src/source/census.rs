//! Finds etcd's other clients in its metrics. Source: etcd 3.4 to 3.7.

use futures_util::future::join_all;

use super::{link::Link, wire::CLIENT_VERSION};
use crate::error::{Error, Result};

/// The figures of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Census {
    /// Open now, the follower's included.
    pub(crate) watch_streams: i64,
    /// Open now. The follower's last for one renewal each.
    pub(crate) renewal_streams: i64,
    /// Calls of other clients since the member's start.
    pub(crate) foreign_calls: i64,
    /// Those of them that were streams.
    pub(super) foreign_streams: i64,
    /// Keepalive streams since then, the follower's included.
    pub(super) begun_renewals: i64,
    /// Grants of leases since then, the follower's included.
    pub(super) begun_grants: i64,
    /// Writes that met a fence since then.
    pub(crate) fenced_writes: i64,
    /// That start, in seconds since 1970; 0 if the member does not tell.
    pub(super) started_at: i64,
}

impl Census {
    pub(crate) async fn take(link: &Link, position: usize) -> Result<Self> {
        Self::parse(&link.metrics(position).await?).ok_or_else(|| Error::NotSent {
            endpoint: link.source.endpoints[position].clone(),
            reason: "/metrics does not count watch streams and clients' calls".to_owned(),
        })
    }

    /// Of each endpoint; `None` where it cannot be taken.
    pub(crate) async fn take_all(link: &Link) -> Vec<Option<Self>> {
        let all = join_all((0..link.source.endpoints.len()).map(|it| Self::take(link, it)));
        all.await.into_iter().map(Result::ok).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let with = |name, label| sum(text, name, |labels| labels.contains(label)).unwrap_or(0);
        let renewals = |name| with(name, "\"LeaseKeepAlive\"");
        let foreign = |label| {
            sum(text, "etcd_server_client_requests_total", |labels| {
                labels.contains(label) && !labels.contains(CLIENT_VERSION)
            })
        };
        let begun_renewals = renewals("grpc_server_started_total");
        Some(Self {
            watch_streams: sum(text, "etcd_debugging_mvcc_watch_stream_total", |_| true)?,
            renewal_streams: begun_renewals - renewals("grpc_server_handled_total"),
            foreign_calls: foreign("")?,
            foreign_streams: foreign("type=\"stream\"")?,
            begun_renewals,
            begun_grants: with("grpc_server_started_total", "\"LeaseGrant\""),
            fenced_writes: with("grpc_server_handled_total", "\"DataLoss\""),
            started_at: sum(text, "process_start_time_seconds", |_| true).unwrap_or(0),
        })
    }
}

/// The counts that show other clients, in words; `None` if none does.
pub(crate) fn signs(watches: i64, renewals: i64, calls: i64) -> Option<String> {
    let signs = [
        (watches, "watch streams"),
        (renewals, "keepalive streams"),
        (calls, "new calls"),
    ];
    let seen = signs.into_iter().filter(|(count, _)| *count > 0);
    let seen = Vec::from_iter(seen.map(|(count, what)| format!("{what} {count}")));
    (!seen.is_empty()).then(|| seen.join(", "))
}

/// `None` if the member has no quota, or does not tell.
pub(crate) async fn quota_bytes(link: &Link, position: usize) -> Option<i64> {
    let metrics = link.metrics(position).await.ok()?;
    sum(&metrics, "etcd_server_quota_backend_bytes", |_| true).filter(|quota| *quota > 0)
}

/// Adds up the series of `name` whose labels are wanted; `None` if the text has no such metric.
pub(crate) fn sum(text: &str, name: &str, is_wanted: impl Fn(&str) -> bool) -> Option<i64> {
    let values = text.lines().filter_map(|line| {
        let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
        let value: f64 = value
            .parse()
            .ok()
            .filter(|_| labels.is_empty() || labels.starts_with('{'))?;
        Some(if is_wanted(labels) { value } else { 0.0 })
    });
    values
        .reduce(|sum, value| sum + value)
        .map(|sum| (sum as i64).max(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_followers_own_calls_are_not_counted() {
        let text = r#"
etcd_debugging_mvcc_watch_stream_total 2
etcd_debugging_mvcc_watch_stream_total_more 9
etcd_server_client_requests_total{client_api_version="3.5 x",type="unary"} 1.5e+06
etcd_server_client_requests_total{client_api_version="quoin-follow",type="unary"} 70
etcd_server_client_requests_total{client_api_version="quoin-follow",type="stream"} 5
etcd_server_client_requests_total{client_api_version="unknown",type="stream"} 2
process_start_time_seconds 1.79942900681e+09
grpc_server_started_total{grpc_method="LeaseGrant"} 8
grpc_server_started_total{grpc_method="LeaseKeepAlive"} 7
grpc_server_handled_total{grpc_code="OK",grpc_method="LeaseKeepAlive"} 4
grpc_server_handled_total{grpc_code="DataLoss",grpc_method="Put"} 5"#;
        let expected = Census {
            watch_streams: 2,
            renewal_streams: 3,
            foreign_calls: 1_500_002,
            foreign_streams: 2,
            begun_renewals: 7,
            begun_grants: 8,
            started_at: 1_799_429_006,
            fenced_writes: 5,
        };
        assert_eq!(Census::parse(text), Some(expected));
        assert_eq!(Census::parse("404 page not found"), None);
    }
}
