//! Reads the pages of metrics that the connections of the calls do not carry.

use futures_util::future::join_all;
use quoin_client::{Client, Error};

use super::survey::{Answer, Member, Survey};
use crate::metrics::Metrics;
use crate::{diagnosis::http_get, output::plain};

const METRICS_BYTES_MAX: u64 = 4 << 20;
/// A member stops at a checkpoint with under 16 MiB free.
const LOGIN_BYTES_MIN: f64 = (20 << 20) as f64;

/// `sources` are those of `--metrics-endpoints`.
pub(super) async fn add(survey: &mut Survey, sources: &[Client]) {
    for (source, page) in sources.iter().zip(join_all(sources.iter().map(read)).await) {
        let endpoint = String::from_iter(source.endpoints());
        match page {
            Ok(page) => assign(survey, endpoint, page),
            Err(error) => survey
                .unread_pages
                .push(plain(format!("{endpoint}: {error}").as_bytes())),
        }
    }
    let answers = survey.members.iter_mut().flat_map(|it| &mut it.answer);
    join_all(answers.map(add_quota_of_etcd)).await;
}

/// A member's own page stays, because members of two clusters can have one id.
pub(super) fn assign(survey: &mut Survey, endpoint: String, metrics: Metrics) {
    let is_listed = survey.voters().next().is_some();
    let mut answers = survey.members.iter_mut().flat_map(|it| &mut it.answer);
    match answers.find(|it| it.id().is_some() && it.id() == metrics.member_id()) {
        Some(answer) if answer.metrics.0.is_empty() => answer.metrics = metrics,
        // Without a login, the page is all that a member tells.
        None if !is_listed => survey.members.push(Member {
            endpoint,
            answer: Some(Answer {
                metrics,
                ..Answer::default()
            }),
            ..Member::default()
        }),
        _ => {}
    }
}

pub(super) async fn show_full_volume(sources: impl Iterator<Item = &Client>) -> bool {
    let reads = sources.map(|it| tokio::time::timeout(it.config().dial_timeout, read(it)));
    let mut pages = join_all(reads).await.into_iter().flatten().flatten();
    // Releases that have this metric survive a login.
    let is_older = |it: &Metrics| it.value("quoin_backend_damaged").is_none();
    pages.any(|it| {
        is_older(&it)
            && it
                .value("quoin_volume_available_bytes")
                .is_some_and(|it| it < LOGIN_BYTES_MIN)
    })
}

async fn read(source: &Client) -> Result<Metrics, Error> {
    match read_by_http1(source).await {
        Some(page) => Ok(page),
        None => source.metrics().await.map(Metrics),
    }
}

/// Without TLS, neither etcd nor a port that has no gRPC serves the page by HTTP/2.
async fn read_by_http1(client: &Client) -> Option<Metrics> {
    let page = http_get(client.endpoints().next()?, "/metrics", METRICS_BYTES_MAX);
    let page = tokio::time::timeout(client.config().dial_timeout, page).await;
    Some(Metrics(page.ok()?.ok()?)).filter(|it| it.member_id().is_some())
}

/// Before 3.6, etcd has its quota only in its metrics.
async fn add_quota_of_etcd(answer: &mut Answer) -> Option<()> {
    let status = answer.status.as_mut().filter(|it| it.db_size_quota == 0)?;
    if answer.metrics.0.is_empty() {
        answer.metrics = read_by_http1(answer.client.as_ref()?).await?;
    }
    status.db_size_quota = answer.metrics.value("etcd_server_quota_backend_bytes")? as i64;
    Some(())
}
