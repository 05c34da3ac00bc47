//! A workload that changes a few keys, looks at their past and reverts them.
//!
//! Every answer is compared at once with the changes that the oracle has seen applied:
//!
//! - A diff lists exactly the keys whose values differ, and a history has no gap.
//! - A revert gives those keys their old values in one revision, and touches no other.
//! - It is refused exactly if one of them has changed since the diff.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quoin_proto::{
    etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse},
    quoinapipb::{
        DiffRequest, DiffResponse, HistoryRequest, HistoryResponse, RevertRequest, RevertResponse,
    },
};

use super::{changes::Changes, clients::Shared, hosts::Ended, random::Random};

const KEYS: [&str; 4] = ["undo/a", "undo/b", "undo/c", "undo/d"];
const RANGE: (&str, &str) = ("undo/", "undo0");

pub(super) struct Reverter {
    pub(super) shared: Arc<Shared>,
    pub(super) random: Random,
}

impl Reverter {
    pub(super) async fn run(mut self) {
        while !self.shared.is_ended() {
            self.round().await;
        }
    }

    /// `None` if a fault or a compaction cut the round short.
    async fn round(&mut self) -> Option<()> {
        let from = self.write().await?;
        for _ in 0..self.random.between(1, 3) {
            self.write().await;
        }
        let look = DiffRequest {
            key: RANGE.0.into(),
            range_end: RANGE.1.into(),
            from_revision: from,
            ..DiffRequest::default()
        };
        let diff: DiffResponse = self.answer("/quoinapipb.Quoin/Diff", look).await?;
        let seen = diff.to_revision;
        let mut request = RevertRequest {
            key: RANGE.0.into(),
            range_end: RANGE.1.into(),
            seen_revision: seen,
            ..RevertRequest::default()
        };
        let mut listed = Vec::new();
        for change in diff.changes {
            listed.push(
                change
                    .before
                    .as_ref()
                    .or(change.after.as_ref())?
                    .key
                    .clone(),
            );
            match change.before {
                Some(pair) => request.pairs.push(pair),
                None => request.deletions.push(change.after?.key),
            }
        }
        self.check("a diff", |changes| listed == differing(changes, from, seen));
        if self.random.chance(600) {
            (request.to_revision, request.pairs, request.deletions) = (from, vec![], vec![]);
        }
        if self.random.chance(400) {
            self.write().await;
        }
        let ended = self.call("/quoinapipb.Quoin/Revert", request).await?;
        self.judge(ended, from, seen);
        self.check_history().await
    }

    fn judge(&self, ended: Ended<RevertResponse>, from: i64, seen: i64) {
        let has_conflict = |changes: &Changes, before: i64| {
            let keys = differing(changes, from, seen);
            let mut revisions = keys.iter().flat_map(|key| changes.revisions_of(key));
            revisions.any(|at| seen < at && at < before)
        };
        match ended {
            Ended::Answered(reply) if reply.put + reply.deleted > 0 => {
                let made = reply.header.unwrap_or_default().revision;
                self.shared.record.note("revert", &[made.unsigned_abs()]);
                self.check("a revert", |changes| {
                    let keys = differing(changes, from, seen);
                    let is_right = |key: &&str| match keys.iter().any(|listed| listed == key) {
                        true => changes.value_at(key, made) == changes.value_at(key, from),
                        false => !changes.revisions_of(key).contains(&made),
                    };
                    KEYS.iter().all(is_right) && !has_conflict(changes, made)
                });
            }
            Ended::Answered(_) => {
                self.check("an empty revert", |changes| {
                    differing(changes, from, seen).is_empty()
                });
            }
            Ended::Refused(status) if status.message().contains("changed at revision") => {
                self.shared.record.note("revert-conflict", &[]);
                self.check("the refusal of a revert", |changes| {
                    has_conflict(changes, i64::MAX)
                });
            }
            Ended::Refused(_) | Ended::Open => {}
        }
    }

    async fn check_history(&mut self) -> Option<()> {
        let key = self.random.pick(&KEYS)?;
        let request = HistoryRequest {
            key: key.into(),
            ..HistoryRequest::default()
        };
        let reply: HistoryResponse = self.answer("/quoinapipb.Quoin/History", request).await?;
        let kept = reply.compact_revision + 1..=reply.header?.revision;
        let told = reply.versions.iter().rev().filter_map(|it| it.kv.as_ref());
        let told = told
            .map(|pair| pair.mod_revision)
            .filter(|at| kept.contains(at));
        self.check("a history", |changes| {
            told.eq(changes
                .revisions_of(key)
                .into_iter()
                .filter(|at| kept.contains(at)))
        });
        Some(())
    }

    /// Puts one of few values, or deletes. Returns the revision of the reply.
    async fn write(&mut self) -> Option<i64> {
        let key = Bytes::from(self.random.pick(&KEYS)?);
        let header = if self.random.chance(300) {
            let request = DeleteRangeRequest {
                key,
                ..Default::default()
            };
            let path = "/etcdserverpb.KV/DeleteRange";
            self.answer::<_, DeleteRangeResponse>(path, request)
                .await?
                .header
        } else {
            let value = self.random.below(4).to_string().into();
            let request = PutRequest {
                key,
                value,
                ..Default::default()
            };
            self.answer::<_, PutResponse>("/etcdserverpb.KV/Put", request)
                .await?
                .header
        };
        Some(header?.revision)
    }

    fn check(&self, what: &str, is_right: impl FnOnce(&Changes) -> bool) {
        if !self.shared.oracle.changes(is_right) {
            (self.shared.record).violated(|| format!("{what} contradicts the applied changes"));
        }
    }

    async fn answer<Q, R>(&mut self, path: &'static str, request: Q) -> Option<R>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        match self.call(path, request).await? {
            Ended::Answered(reply) => Some(reply),
            Ended::Refused(_) | Ended::Open => None,
        }
    }

    async fn call<Q, R>(&mut self, path: &'static str, request: Q) -> Option<Ended<R>>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        Shared::pause(&mut self.random, 300).await;
        let host = self.shared.hosts.pick(&mut self.random)?;
        Some(host.call(path, request).await)
    }
}

fn differing(changes: &Changes, from: i64, to: i64) -> Vec<Bytes> {
    let differs = |key: &&str| changes.value_at(key, from) != changes.value_at(key, to);
    KEYS.into_iter().filter(differs).map(Bytes::from).collect()
}
