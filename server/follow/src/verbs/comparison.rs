//! Compares hashes with every member of an etcd, or with one of a Quoin, which compares its own.

use std::{sync::Arc, time::Duration};

use quoin_base::error_chain::error_chain;
use quoin_proto::etcdserverpb::{MoveLeaderRequest, StatusResponse};
use quoin_proto::quoinapipb::{finding::Kind, move_request};
use tokio::time::sleep;

use super::checks::name_of;
use super::verb::{SESSION_TIMEOUT, Verb};
use crate::error::{Result, STRANGER_ADVICE, within};
use crate::hashes::{self, Hashes};
use crate::member::{Local, TICK};
use crate::source::{Connection, Prefer, Spool, path};
use crate::{inbound::bumps_of, notes::Note};

/// How fast a member of etcd is taken to hash until one was timed. Source: etcd 3.5 to 3.7.
const HASHED_BYTES_PER_SECOND: f64 = 100e6;

/// Keeps this cluster's calls away from a member of etcd, until it is dropped.
struct Detour<'a>(&'a Local);

impl Drop for Detour<'_> {
    fn drop(&mut self) {
        self.0.link.iter().for_each(|link| link.avoid(0));
        *self.0.next_stream.lock() = None;
    }
}

impl Verb {
    /// Compares this cluster with the source. Members take turns, because etcd applies nothing
    /// while it hashes.
    pub(super) async fn check_hashes(&mut self) -> Result<()> {
        let local = self.local.clone();
        let _activity = local.begin("comparing hashes");
        let ((members, mut is_complete), mut last) = (self.members_to_hash().await?, None);
        let (mark, mut bumps) = (local.mark(), Vec::new());
        // Each member has at least this after a linearizable read, unless it has skipped writes.
        let known = match mark.follows() {
            true => local.revision(),
            false => mark.mirrored_revision,
        };
        let bytes = local.backend.sizes().in_use_bytes as f64;
        let mut hash_time = Duration::from_secs_f64(bytes / HASHED_BYTES_PER_SECOND);
        for member in &members {
            let other = members
                .iter()
                .map(|it| it.member_id)
                .find(|id| *id != member.member_id);
            if !self.protect_leases(member, other, hash_time).await? {
                is_complete = false;
                continue;
            }
            let _detour = match members.len() {
                1 => None,
                _ => Some(self.leave(&local, member.member_id).await?),
            };
            let (endpoint, reached) = (&member.endpoint, member.revision().await?);
            let difference = match Box::pin(self.compare(member, &mut bumps)).await? {
                _ if member.is_etcd() && reached < known => {
                    format!("{endpoint} is at revision {reached}, and etcd has had {known}")
                }
                Some(Hashes {
                    revision,
                    own,
                    theirs,
                    ..
                }) if own != theirs => format!(
                    "HashKV at revision {revision} is {own} here and {theirs} at {endpoint}"
                ),
                Some(equal) => {
                    forget_difference(&local, member).await?;
                    (last, hash_time) = (Some(equal), hash_time.max(equal.their_time));
                    continue;
                }
                None => {
                    let text = format!(
                        "the hash of {endpoint} could not be compared, because this cluster \
                         lacks a part of that history; try again after the next compaction"
                    );
                    self.note(Kind::Obstacle, text);
                    is_complete = false;
                    continue;
                }
            };
            self.note_difference(&difference);
            return Note::Difference.write(&local, &difference).await;
        }
        if let Some(Hashes { revision, own, .. }) = last {
            let text = format!("keys and history are equal at revision {revision} (HashKV {own})");
            self.note(Kind::Ok, text);
            if is_complete {
                // The member that differed may have been removed from etcd.
                Note::Difference.set(&local, false).await?;
            }
        }
        Ok(())
    }

    /// Compares with `member`, and after a difference again if a restore of etcd can explain it.
    async fn compare(
        &mut self,
        member: &Connection,
        bumps: &mut Vec<i64>,
    ) -> Result<Option<Hashes>> {
        let local = self.local.clone();
        let first = hashes::compare(&local, member, 0, bumps).await?;
        if !member.is_etcd() || !bumps.is_empty() || first.is_none_or(|it| it.own == it.theirs) {
            return Ok(first);
        }
        let second = async {
            *bumps = bumps_of(&local, member).await?;
            match bumps.is_empty() {
                true => Ok(None),
                false => hashes::compare(&local, member, 0, bumps).await,
            }
        };
        // The difference stands until something has explained it.
        let second = second.await.unwrap_or_else(|error| {
            let text = format!(
                "if etcd was ever restored with --bump-revision, the next finding may be harmless; \
                 to find out, correct this and repeat the command: {}",
                error_chain(&error)
            );
            self.note(Kind::Warning, text);
            None
        });
        Ok(second.or(first))
    }

    /// Whether `member` may hash. etcd's leader renews no lease meanwhile, so where that could end
    /// one, the `other` member has to lead first.
    async fn protect_leases(
        &mut self,
        member: &Connection,
        other: Option<u64>,
        hash_time: Duration,
    ) -> Result<bool> {
        let shortest = self.local.lease_ttls().into_values().min();
        let is_at_risk = |ttl: &i64| hash_time * 3 > Duration::from_secs(ttl.unsigned_abs());
        let Some(ttl) = shortest.filter(is_at_risk).filter(|_| member.is_etcd()) else {
            return Ok(true);
        };
        // etcd may have had an election during the other hashes.
        let status: StatusResponse = member.call(path::STATUS, &()).await?;
        if status.leader != member.member_id {
            return Ok(true);
        }
        let is_meant = self.request.verb() != move_request::Verb::Rehearse && self.may_go_on();
        let (kind, outlook) = match other {
            Some(target_id) if is_meant => {
                member
                    .call::<()>(path::MOVE_LEADER, &MoveLeaderRequest { target_id })
                    .await?;
                return Ok(true);
            }
            Some(_) => (
                Kind::Warning,
                "`cut` and `back` move etcd's leadership for that",
            ),
            None => (Kind::Obstacle, "--force goes on without it"),
        };
        let text = format!(
            "the hash of {} is not compared, because etcd would renew no lease for about \
             {hash_time:.1?}, and one has a TTL of {ttl} s; {outlook}",
            member.endpoint
        );
        self.note(kind, text);
        Ok(false)
    }

    /// Moves the stream of changes and the clients' calls to etcd's other members.
    async fn leave<'a>(&mut self, local: &'a Local, member_id: u64) -> Result<Detour<'a>> {
        let (link, detour) = (local.link()?, Detour(local));
        link.avoid(member_id);
        if local.mark().follows() {
            let following = self.following().await?;
            if following.source.member_id == member_id {
                // The two streams overlap, because a compaction of a gap would cost a new seed.
                let next = link.connect(Prefer::Follower).await?;
                let spool = Spool::open(&next, None, link.source.spool_bytes).await?;
                within(
                    SESSION_TIMEOUT,
                    "this cluster to catch up",
                    local.reached(spool.opened_at),
                )
                .await?;
                *local.next_stream.lock() = Some((next, spool));
                following.session.ended.cancel();
                self.following().await?;
            }
            // Calls under way end meanwhile. Other members ask the leader each tick.
            sleep(TICK / 4 + TICK * u32::from(local.members().len() > 1)).await;
        }
        Ok(detour)
    }

    /// Compares the members of a fenced etcd with each other.
    pub(super) async fn check_fenced_hashes(&mut self) -> Result<()> {
        let local = self.local.clone();
        let (_activity, mut first) = (local.begin("comparing etcd's members"), None);
        let (members, _) = self.members_to_hash().await?;
        for member in members.iter().filter(|_| members.len() > 1) {
            member.revision().await?;
            let hash = hashes::ask(member, 0).await?;
            let (other, expected) = first.get_or_insert((member.endpoint.clone(), hash));
            if hash != *expected {
                self.note_difference(&format!("{} differs from {other}", member.endpoint));
            }
        }
        Ok(())
    }

    fn note_difference(&mut self, difference: &str) {
        let remedy = match self.local.mark().follows() {
            true => "seed a new cluster",
            false => "use `quoinctl export --to-etcd`",
        };
        let text = format!(
            "{difference}; compare the members there with `endpoint hashkv --cluster`, and \
             replace one that differs, or {remedy}"
        );
        self.note(Kind::Failure, text);
    }

    /// The flag says that no voter is missing.
    async fn members_to_hash(&mut self) -> Result<(Vec<Arc<Connection>>, bool)> {
        let local = self.local.clone();
        let link = local.link()?;
        let (mut dialled, stranger) = link.survey().await;
        if let Some(namesake) = link.check_split(&dialled).await? {
            self.note(Kind::Obstacle, format!("{namesake}; {STRANGER_ADVICE}"));
        }
        if let Some(endpoint) = stranger {
            let text = format!("{endpoint} belongs to another cluster; {STRANGER_ADVICE}");
            self.note(Kind::Obstacle, text);
        }
        if !local.mark().is_of_etcd() {
            return Ok((vec![link.connect(Prefer::Follower).await?], true));
        }
        let mut members = Vec::new();
        let listed = link.shared_now().await?.members().await?;
        let voters_count = listed.iter().filter(|it| !it.is_learner).count();
        for member in listed {
            let name = name_of(&member);
            match dialled.iter().position(|it| it.member_id == member.id) {
                Some(at) => members.push(dialled.swap_remove(at).into()),
                None if member.is_learner => self.note(
                    Kind::Warning,
                    format!("{name} is a learner, so its hash and its readers are unknown"),
                ),
                None => self.note(
                    Kind::Obstacle,
                    format!(
                        "{name} is down or missing from --follow, so its hash is unknown; each \
                         member needs a URL of its own there, and counts as down without a leader \
                         or with a certificate that is refused"
                    ),
                ),
            }
        }
        // The followers show how long the leader will take.
        members.sort_by_key(|it: &Arc<Connection>| it.is_leader());
        let is_complete = members.len() == voters_count;
        Ok((members, is_complete))
    }
}

/// Drops the noted difference now that `equal` agrees, unless it was found at another member.
async fn forget_difference(local: &Local, equal: &Connection) -> Result<()> {
    let noted = Note::Difference.read(local);
    let is_named = |endpoint: &String| noted.split(' ').any(|word| word == endpoint);
    let is_of_another = equal.is_etcd()
        && !is_named(&equal.endpoint)
        && local.link()?.source.endpoints.iter().any(is_named);
    match is_of_another {
        true => Ok(()),
        false => Note::Difference.set(local, false).await,
    }
}
