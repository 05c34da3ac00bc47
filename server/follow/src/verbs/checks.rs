//! The checks of a rehearsal. Each adds findings, and changes neither cluster.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use prost::Message;
use quoin_base::blocking;
use quoin_proto::etcdserverpb::{HashKvResponse, StatusResponse};
use quoin_proto::quoinapipb::{MovePhase, finding::Kind};
use quoin_state::alarm::describe;
use tokio::time::{sleep, timeout};

use super::verb::Verb;
use crate::error::{Error, Result};
use crate::inbound::Following;
use crate::source::fence::{self, Fence};
use crate::source::{
    Connection, Link,
    census::{self, Census},
    path,
};

/// etcd reads all its records for a hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);
/// Hashes are comparable only at one compact revision, and either side may compact meanwhile.
const HASH_ATTEMPTS: usize = 4;
const HASH_CATCH_UP: Duration = Duration::from_secs(2);
/// The census looks at etcd this often, this far apart.
const CENSUS_SAMPLES: u32 = 8;
const CENSUS_PAUSE: Duration = Duration::from_millis(250);

impl Verb {
    pub(super) async fn check_alarms(&mut self, source: &Connection) -> Result<()> {
        let local = self.local.clone();
        let own_fence = Fence::of(&local.mark());
        for alarm in fence::alarms(source)
            .await?
            .iter()
            .filter(|it| !own_fence.covers(it))
        {
            // Only etcd's fence is an alarm, which another can override.
            let kind = if source.is_etcd() {
                Kind::Failure
            } else {
                Kind::Obstacle
            };
            self.note(
                kind,
                format!(
                    "the source has the alarm {}; remove its cause, and disarm it",
                    describe(alarm)
                ),
            );
        }
        for alarm in local.alarms.list(0) {
            self.note(
                Kind::Obstacle,
                format!(
                    "this cluster has the alarm {}; see `quoinctl alarm list`",
                    describe(&alarm)
                ),
            );
        }
        Ok(())
    }

    /// A follower takes its source's data beyond its own quota, and would refuse writes once open.
    pub(super) async fn check_quotas(&mut self, source: &Connection) -> Result<()> {
        let is_tight = |bytes: u64, quota: u64| quota > 0 && bytes > quota / 10 * 9;
        let bytes = self.local.backend.charged_bytes();
        if let Some(quota) = self
            .local
            .quota_bytes
            .filter(|quota| is_tight(bytes, *quota))
        {
            self.note(
                Kind::Obstacle,
                format!(
                    "this cluster uses {bytes} bytes of its quota of {quota}; raise \
                 --quota-backend-bytes"
                ),
            );
        }
        if source.is_etcd() {
            let bytes = source
                .call::<StatusResponse>(path::STATUS, &())
                .await?
                .db_size
                .unsigned_abs();
            let metrics = self
                .local
                .link()?
                .metrics(source.position)
                .await
                .unwrap_or_default();
            let quota = census::sum(&metrics, "etcd_server_quota_backend_bytes", |_| true);
            if let Some(quota) = quota.filter(|quota| is_tight(bytes, quota.unsigned_abs())) {
                self.note(
                    Kind::Obstacle,
                    format!(
                        "etcd uses {bytes} bytes of its quota of {quota}, and its NOSPACE can \
                     undo the fence; compact and defragment it"
                    ),
                );
            }
        }
        Ok(())
    }

    /// etcd applies nothing while it hashes, so this asks a member on which no write waits.
    async fn idle_member(&mut self, following: Option<&Following>) -> Result<Connection> {
        let watched = following.map(|it| it.source.member_id);
        let is_busy = |it: &Connection| it.is_leader || watched == Some(it.member_id);
        let chosen = self
            .local
            .link()?
            .connect_all()
            .await
            .into_iter()
            .min_by_key(is_busy);
        let chosen = chosen.ok_or(Error::TimedOut("a member of the source"))?;
        if chosen.is_etcd() && watched.is_some() && is_busy(&chosen) {
            self.note(
                Kind::Warning,
                "no spare member of etcd answers, so writes also wait while it hashes",
            );
        }
        Ok(chosen)
    }

    pub(super) async fn check_hash(&mut self, following: Option<&Following>) -> Result<()> {
        let local = self.local.clone();
        let (store, _activity) = (&local.store, local.begin("comparing hashes"));
        let source = self.idle_member(following).await?;
        source.revision().await?;
        for _ in 0..HASH_ATTEMPTS {
            let theirs = HashKvResponse::decode(
                source
                    .call_encoded(path::HASH, Vec::new().into(), HASH_TIMEOUT)
                    .await?,
            )?;
            // Older etcds name the hashed revision only in the header.
            let revision = match theirs.hash_revision {
                0 => theirs.header.unwrap_or_default().revision,
                named => named,
            };
            let _ = timeout(HASH_CATCH_UP, local.reached(revision)).await;
            if store.compact_revision() < theirs.compact_revision
                && let Some(polls) = following.and_then(|it| it.polls.as_ref())
            {
                polls.lock().await.sync(false).await?;
            }
            // A compaction at revision 1 or below removes nothing, and no poll notices it.
            let is_comparable = |own: i64, compacted: i64| {
                own >= revision && compacted.max(1) == theirs.compact_revision.max(1)
            };
            let _ = timeout(
                HASH_CATCH_UP,
                local
                    .applied
                    .wait_until(|| is_comparable(store.revision(), store.compact_revision())),
            )
            .await;
            let (before, view) = (local.mark(), store.read());
            // A new seed sets the revisions first, and adds the keys afterwards.
            let is_whole = before.phase() != MovePhase::Seeding
                && before.breaks_count == local.mark().breaks_count;
            if is_whole && is_comparable(view.revision(), view.compact_revision()) {
                let own = blocking::spawn(move || view.hash_kv(revision)).await??.hash;
                self.note_hashes(revision, own, theirs.hash, &source.endpoint);
                return Ok(());
            }
        }
        self.note(
            Kind::Obstacle,
            "the hashes could not be compared, because the two sides were never at the same \
             compact revision; try again after the next compaction",
        );
        Ok(())
    }

    fn note_hashes(&mut self, revision: i64, own: u32, theirs: u32, endpoint: &str) {
        if own == theirs {
            let text = format!("keys and history are equal at revision {revision} (HashKV {own})");
            return self.note(Kind::Ok, text);
        }
        let text = format!(
            "HashKV at revision {revision} is {own} here and {theirs} at {endpoint}; compare the \
             members there with `endpoint hashkv --cluster`, and seed a new cluster"
        );
        self.note(Kind::Failure, text);
    }

    /// `watched` is the member on which this cluster has a watch stream.
    pub(super) async fn check_clients(
        &mut self,
        etcd: &Connection,
        watched: Option<u64>,
    ) -> Result<()> {
        let local = self.local.clone();
        let (link, _activity) = (local.link()?, local.begin("looking for clients of etcd"));
        let dialled: Vec<_> = link.connect_all().await;
        let positions: BTreeMap<_, _> = dialled
            .into_iter()
            .map(|it| (it.member_id, it.position))
            .collect();
        let (members, before) = (etcd.voters().await?, self.response.findings.len());
        let looks = members.iter().map(|member| {
            clients(
                link,
                positions.get(&member.id).copied(),
                watched == Some(member.id),
            )
        });
        for (found, member) in join_all(looks).await.into_iter().zip(&members) {
            let name = format!("etcd's member {:?} ({:x})", member.name, member.id);
            match found {
                Ok(Some(signs)) if signs.is_empty() => {}
                Ok(Some(signs)) => self.note(
                    Kind::Obstacle,
                    format!(
                        "{name} still has clients: {}; `ss -tn` on its host shows their addresses",
                        signs.join(", ")
                    ),
                ),
                Ok(None) => self.note(
                    Kind::Obstacle,
                    format!("{name} is down or missing from --follow, so its clients are unknown"),
                ),
                Err(error) => self.note(
                    Kind::Obstacle,
                    format!("the clients of {name} are unknown: {error}"),
                ),
            }
        }
        if self.response.findings.len() == before {
            self.note(
                Kind::Ok,
                format!(
                    "etcd had no other client's stream or call for {:?}; an idle client does \
                 not show",
                    CENSUS_PAUSE * CENSUS_SAMPLES
                ),
            );
        }
        Ok(())
    }
}

/// The signs of clients at one member, without this cluster's short streams. etcd reads the
/// counters of begun and ended renewals at different moments, so one sample can err either way.
async fn clients(
    link: &Link,
    position: Option<usize>,
    is_watched: bool,
) -> Result<Option<Vec<String>>> {
    let Some(position) = position else {
        return Ok(None);
    };
    let first = Census::take(link, position).await?;
    let (mut watches, mut renewals, mut calls) =
        (first.watch_streams, vec![first.renewal_streams], 0);
    for _ in 0..CENSUS_SAMPLES {
        sleep(CENSUS_PAUSE).await;
        let next = Census::take(link, position).await?;
        watches = watches.min(next.watch_streams);
        renewals.push(next.renewal_streams);
        calls = next.foreign_calls - first.foreign_calls;
    }
    renewals.sort_unstable();
    let signs = [
        (watches - i64::from(is_watched), "watch streams"),
        (renewals[renewals.len() / 2], "keepalive streams"),
        (calls, "new calls"),
    ];
    let seen = signs.into_iter().filter(|(count, _)| *count > 0);
    Ok(Some(
        seen.map(|(count, what)| format!("{what} {count}"))
            .collect(),
    ))
}
