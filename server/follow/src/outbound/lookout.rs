//! Reports the clients that were left behind on etcd. The fence does not stop their reads.

use std::collections::{BTreeMap, VecDeque};
use std::{convert::Infallible, time::Duration};

use tokio::time::sleep;

use super::{renewals::Renewals, window::Guarding};
use crate::member::Concern;
use crate::source::census::{self, Census};

const SAMPLE_PAUSE: Duration = Duration::from_secs(2);
/// A single call is reported for so many samples: long enough for a scrape of the metrics.
const SAMPLES_MAX: usize = 30;
/// A stream counts if so many samples in a row have it, because this cluster's own are short.
const STREAM_SAMPLES: usize = 3;

/// Runs until dropped.
pub(super) async fn run(guarding: &Guarding, renewals: &Renewals) -> Infallible {
    let session = &guarding.session;
    let mut samples: BTreeMap<&str, VecDeque<Census>> = BTreeMap::new();
    loop {
        let idle_before = renewals.idle_mark();
        let all = guarding.take_census().await.unwrap_or_default();
        let has_renewed = idle_before.is_none() || renewals.idle_mark() != idle_before;
        let is_etcd = session.names_source();
        let endpoints = session.link.iter().flat_map(|it| &it.source.endpoints);
        for (endpoint, census) in endpoints.zip(all) {
            let known = samples.entry(endpoint).or_default();
            let Some(mut census) = census.filter(|_| is_etcd) else {
                // Without a way back, the operator is meant to stop etcd.
                known.clear();
                continue;
            };
            if has_renewed {
                // etcd counts this cluster's streams too.
                let before = known.front().map_or(0, |it| it.renewal_streams);
                census.renewal_streams = census.renewal_streams.min(before);
            }
            known.push_front(census);
            known.truncate(SAMPLES_MAX);
        }
        let describe = |(endpoint, known)| Some(format!("{endpoint}: {}", signs(known)?));
        let found = Vec::from_iter(samples.iter().filter_map(describe)).join("; ");
        let text = format!(
            "etcd had other clients in the last minute, and they may read old data ({found}); \
             point them at this cluster, unless that was your own etcdctl"
        );
        session.set_concern(Concern::Clients, (!found.is_empty()).then_some(text));
        sleep(SAMPLE_PAUSE).await;
    }
}

/// `samples` are of one member, the newest first.
fn signs(samples: &VecDeque<Census>) -> Option<String> {
    let lasting = |count: fn(&Census) -> i64| {
        let newest = (0..STREAM_SAMPLES).map(|at| samples.get(at).map_or(0, count));
        newest.min().unwrap_or(0)
    };
    // A restart of the member resets its count.
    let calls = samples.iter().zip(samples.iter().skip(1));
    let calls = calls.map(|(later, earlier)| (later.foreign_calls - earlier.foreign_calls).max(0));
    census::signs(
        lasting(|it| it.watch_streams),
        lasting(|it| it.renewal_streams),
        calls.sum(),
    )
}
