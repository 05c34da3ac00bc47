//! One client that writes through Quoin during a verb, and notes the gaps between its answers.

use std::cell::Cell;
use std::ops::RangeBounds;
use std::time::{Duration, Instant};

use quoin_proto::etcdserverpb::PutRequest;
use quoin_proto::quoinapipb::{MoveRequest, MoveResponse, move_request::Verb};
use quoin_tests::cluster::{Cluster, refused};
use quoin_tests::moving;

use crate::Result;

/// The revision of each put, and the time from the previous answer to its own.
pub(super) struct Gaps(Vec<(i64, Duration)>);

impl Gaps {
    /// Writes until a put that was sent after the end of `verb`. A failed put is an error.
    pub(super) async fn during(
        quoin: &Cluster,
        verb: Verb,
        pause: Duration,
    ) -> Result<(MoveResponse, Self)> {
        let (mut client, has_ended) = (quoin.kv(0)?, Cell::new(false));
        let act = async {
            let response = moving::complete(quoin, 0, request(verb)).await;
            has_ended.set(true);
            response
        };
        let write = async {
            let (mut gaps, mut answered, mut is_last) = (Vec::new(), Instant::now(), false);
            while !is_last {
                tokio::time::sleep(pause).await;
                is_last = has_ended.get();
                let put = PutRequest {
                    key: "writer".into(),
                    ..PutRequest::default()
                };
                let reply = client.put(put).await.map_err(refused("the writer's put"))?;
                let header = reply.into_inner().header.unwrap_or_default();
                gaps.push((header.revision, answered.elapsed()));
                answered = Instant::now();
            }
            Ok(Self(gaps))
        };
        Ok(tokio::try_join!(act, write)?)
    }

    /// The longest gap before one of `revisions`; not a number if the writer made none of them.
    pub(super) fn longest_seconds(&self, revisions: impl RangeBounds<i64>) -> f64 {
        let chosen = self
            .0
            .iter()
            .filter(|(revision, _)| revisions.contains(revision));
        chosen
            .map(|(_, gap)| gap.as_secs_f64())
            .fold(f64::NAN, f64::max)
    }
}

/// `back` is forced, because the benchmark is a client of etcd while it times the replay.
fn request(verb: Verb) -> MoveRequest {
    let mut request = moving::request(verb);
    request.force = verb == Verb::Back;
    request
}
