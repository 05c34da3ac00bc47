//! Somebody's own running cluster: no processes to be killed, and nothing touched but
//! keys below a prefix that has to be empty before and is emptied after.

use std::{sync::Arc, time::Duration};

use quoin_proto::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use quoin_tests::{
    cluster::{channel, refused},
    wait,
};
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    addresses::Addresses, admin, client::kv, fault::Fault, nemesis::Span, plan::Planned,
    recorder::Recorder, told::Told, wire,
};
use crate::{Error, Result};

/// Faults that anybody can make by a call.
pub const FAULTS: [Fault; 3] = [Fault::MoveLeader, Fault::Compact, Fault::Defragment];

/// How long a member may take to answer at all.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// A cluster that is not ours.
#[derive(Clone, Debug)]
pub struct Outside {
    /// Client URLs, one per member.
    pub urls: Vec<String>,
    /// Everything lies below it.
    pub prefix: String,
}

impl Outside {
    /// Sees that all members answer and that nothing lies below the prefix; returns the
    /// revision of the store.
    ///
    /// # Errors
    /// One of these is not so. The error says what to do.
    pub async fn enter(&self) -> Result<i64> {
        for url in &self.urls {
            let silent = |error| {
                let next = "is it the client URL of a running member?";
                Error::malformed(url, format!("does not answer ({error}): {next}"))
            };
            admin::status(url, ANSWER_MAX).await.map_err(silent)?;
        }
        let first = self.urls.first().map_or("", String::as_str);
        let (key, range_end) = wire::below(&self.prefix);
        let request = RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            count_only: true,
            ..RangeRequest::default()
        };
        let found = timeout(ANSWER_MAX, kv(channel(first)?).range(request)).await;
        let late = |_elapsed| Error::Timeout {
            what: format!("{first} to answer a read: has the cluster a leader?"),
            waited: ANSWER_MAX,
            seen: "nothing".to_owned(),
        };
        let found = found.map_err(late)?.map_err(refused("range"))?.into_inner();
        if found.count > 0 {
            let problem = format!(
                "{} keys lie below {:?} already: look at them, and name another prefix with \
                 --prefix or delete them",
                found.count, self.prefix
            );
            return Err(Error::malformed(first, problem));
        }
        let header = found.header.unwrap_or_default();
        Ok(header.revision)
    }

    /// Deletes everything below the prefix.
    ///
    /// # Errors
    /// Nobody does it in time.
    pub async fn leave(&self) -> Result<()> {
        let (key, range_end) = wire::below(&self.prefix);
        let request = DeleteRangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..DeleteRangeRequest::default()
        };
        let mut turn = 0;
        let what = format!("the keys below {:?} to be deleted", self.prefix);
        wait::until(&what, wait::DEADLINE, async || {
            let url = self.urls.get(turn % self.urls.len().max(1));
            turn += 1;
            let url = url.map_or("", String::as_str);
            let mut client = kv(channel(url).map_err(|error| error.to_string())?);
            let deleted = client.delete_range(request.clone()).await;
            deleted.map_err(|status| status.message().to_owned())
        })
        .await
        .map(drop)
    }

    /// Carries a plan of calls out.
    pub async fn run(&self, plan: &[Planned], recorder: &Arc<Recorder>, told: &Told) -> Vec<Span> {
        let started = Instant::now();
        let mut spans = Vec::new();
        for planned in plan {
            sleep_until(started + planned.from).await;
            let from = recorder.now();
            let at = planned.choice % self.urls.len().max(1);
            let url = self.urls.get(at).map_or("", String::as_str);
            let asked = match planned.fault {
                Fault::MoveLeader => admin::move_leader(&self.urls, at).await,
                Fault::Compact => admin::compact(url, told.by_all()).await,
                Fault::Defragment => admin::defragment(&self.urls).await,
                _ => continue,
            };
            spans.push(Span {
                fault: planned.fault,
                whom: asked.whom,
                from,
                to: recorder.now(),
                proof: asked.is_done.then(|| "done".to_owned()),
            });
        }
        spans
    }

    /// Waits until every member answers.
    ///
    /// # Errors
    /// One does not.
    pub async fn recovered(&self, within: Duration) -> Result<()> {
        for url in &self.urls {
            wait::until(&format!("{url} to answer"), within, async || {
                let status = admin::status(url, ANSWER_MAX).await;
                status.map_err(|error| error.to_string())
            })
            .await?;
        }
        Ok(())
    }

    /// Where it is.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        Addresses::new(self.urls.clone())
    }
}
