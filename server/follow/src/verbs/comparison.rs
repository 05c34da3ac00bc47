//! Compares hashes with every member of an etcd, or with one of a Quoin, which compares its own.

use std::sync::Arc;

use quoin_proto::quoinapipb::finding::Kind;
use tokio::time::sleep;

use super::checks::name_of;
use super::verb::{Verb, Work};
use crate::error::Result;
use crate::hashes::{self, Hashes};
use crate::member::{Local, TICK};
use crate::source::{Connection, Link, Prefer};

/// Keeps this cluster's calls away from a member of etcd, until it is dropped.
struct Detour<'a>(&'a Link);

impl Drop for Detour<'_> {
    fn drop(&mut self) {
        self.0.avoid(0);
    }
}

impl Verb {
    /// Compares this cluster with the source. Members take turns, because etcd applies nothing
    /// while it hashes.
    pub(super) async fn check_hashes(&mut self) -> Result<()> {
        let local = self.local.clone();
        let _activity = local.begin("comparing hashes");
        let (members, mut last) = (self.members_to_hash().await?, None);
        let mark = local.mark();
        // Each member has at least this after a linearizable read, unless it has skipped writes.
        let known = match mark.follows() {
            true => local.revision(),
            false => mark.mirrored_revision,
        };
        for member in &members {
            let _detour = match members.len() {
                1 => None,
                _ => Some(self.leave(&local, member.member_id).await?),
            };
            let (endpoint, reached) = (&member.endpoint, member.revision().await?);
            let difference = match hashes::compare(&local, member, 0).await? {
                _ if member.is_etcd() && reached < known => {
                    format!("{endpoint} is at revision {reached}, and etcd has had {known}")
                }
                Some(Hashes {
                    revision,
                    own,
                    theirs,
                }) if own != theirs => format!(
                    "HashKV at revision {revision} is {own} here and {theirs} at {endpoint}"
                ),
                Some(equal) => {
                    last = Some(equal);
                    continue;
                }
                None => {
                    let text = format!(
                        "the hash of {endpoint} could not be compared, because this cluster \
                         lacks a part of that history; try again after the next compaction"
                    );
                    self.note(Kind::Obstacle, text);
                    continue;
                }
            };
            self.note_difference(&difference);
            return Ok(());
        }
        if let Some(Hashes { revision, own, .. }) = last {
            let text = format!("keys and history are equal at revision {revision} (HashKV {own})");
            self.note(Kind::Ok, text);
        }
        Ok(())
    }

    /// Moves the stream of changes and the clients' calls to etcd's other members.
    async fn leave<'a>(&mut self, local: &'a Local, member_id: u64) -> Result<Detour<'a>> {
        let detour = Detour(local.link()?);
        detour.0.avoid(member_id);
        if let Work::Following(following) = &*self.work.borrow()
            && following.source.member_id == member_id
        {
            following.session.ended.cancel();
        }
        if local.mark().follows() {
            self.following().await?;
            // Calls under way end meanwhile. Other members ask the leader each tick.
            sleep(TICK / 4 + TICK * u32::from(local.members().len() > 1)).await;
        }
        Ok(detour)
    }

    /// Compares the members of a fenced etcd with each other.
    pub(super) async fn check_fenced_hashes(&mut self) -> Result<()> {
        let local = self.local.clone();
        let (_activity, mut first) = (local.begin("comparing etcd's members"), None);
        for member in self.members_to_hash().await? {
            member.revision().await?;
            let hash = hashes::ask(&member, 0).await?;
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

    async fn members_to_hash(&mut self) -> Result<Vec<Arc<Connection>>> {
        let local = self.local.clone();
        let link = local.link()?;
        if !local.mark().is_of_etcd() {
            return Ok(vec![link.connect(Prefer::Follower).await?]);
        }
        let (mut dialled, mut members) = (link.connect_all().await, Vec::new());
        for member in link.shared().await?.members().await? {
            let name = name_of(&member);
            match dialled.iter().position(|it| it.member_id == member.id) {
                Some(at) => members.push(dialled.swap_remove(at).into()),
                None if member.is_learner => self.note(
                    Kind::Warning,
                    format!("{name} is a learner, so its hash and its readers are unknown"),
                ),
                None => self.note(
                    Kind::Obstacle,
                    format!("{name} is down or missing from --follow, so its hash is unknown"),
                ),
            }
        }
        Ok(members)
    }
}
