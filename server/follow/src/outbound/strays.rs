//! Accounts for the revisions that etcd has beyond those that the leader knows to have written.

use std::{collections::VecDeque, sync::Arc};

use quoin_proto::etcdserverpb::{RangeRequest, RangeResponse};

use super::backlog::{self, READ_BYTES, Revision};
use super::transaction::BATCH_REVISIONS_MAX;
use crate::error::Result;
use crate::session::Session;
use crate::source::{Connection, Spool, path};

/// The runs of revisions that the status lists.
const LISTED_MAX: usize = 20;

const UNCOMPARED: &str = ". This cluster has compacted its history of that time, so it may have \
                          the first of those writes: compare each key before you repeat one";

/// etcd's revisions, one at a time.
pub(super) struct History {
    spool: Spool,
    received: VecDeque<Revision>,
}

impl History {
    pub(super) async fn open(
        session: &Session,
        etcd: &Arc<Connection>,
        after: i64,
    ) -> Result<Self> {
        Ok(Self {
            spool: Spool::open(etcd, Some(after), session.link()?.source.spool_bytes).await?,
            received: VecDeque::new(),
        })
    }

    pub(super) async fn next(&mut self) -> Result<Revision> {
        loop {
            match self.received.pop_front() {
                Some(revision) => return Ok(revision),
                None => {
                    self.received = Revision::all_of(self.spool.next(READ_BYTES).await?)?.into()
                }
            }
        }
    }
}

/// Raises `shared` over the revisions that an earlier round or leader wrote without noting them.
pub(super) async fn skip_own(
    session: &Session,
    etcd: &Arc<Connection>,
    shared: &mut i64,
    theirs: i64,
) -> Result<()> {
    let end = theirs.min(session.revision());
    let mut history = History::open(session, etcd, *shared).await?;
    while *shared < end {
        for own in backlog::read(&session.store, *shared, end).await? {
            if !history.next().await?.has_effect_of(&own) {
                return Ok(());
            }
            *shared = own.number;
        }
    }
    Ok(())
}

/// Says which of etcd's revisions `after + 1..=through` the operator must repeat here.
///
/// Behind the first stray one, the rest of the leader's batch lands at other revisions. And while
/// the leader cannot renew them, etcd revokes leases that this cluster's clients still hold.
pub(super) async fn describe(
    session: &Session,
    etcd: &Arc<Connection>,
    after: i64,
    through: i64,
) -> Result<String> {
    let (mut own, mut caution) = (Vec::new(), "");
    if session.mark().stray_revision == 0 {
        let end = session.revision().min(after + BATCH_REVISIONS_MAX as i64);
        // Without a way back they may be compacted, and no batch is under way.
        match backlog::read(&session.store, after, end).await {
            Ok(read) => own = read,
            Err(_compacted) => caution = UNCOMPARED,
        }
    }
    let (mut history, mut runs) = (History::open(session, etcd, after).await?, Vec::new());
    for number in after + 1..=through {
        let revision = history.next().await?;
        if let Some(at) = own.iter().position(|it| it.has_effect_of(&revision)) {
            own.remove(at);
        } else if !is_expiry(etcd, &revision).await? {
            match runs.last_mut() {
                Some((_, last)) if *last + 1 == number => *last = number,
                _ => runs.push((number, number)),
            }
        }
    }
    // An older etcd may have made other revisions up to `after` before this cluster reached it.
    let doubt = ", unless etcd was restored or runs on an old volume: then compare all keys";
    let Some((first, _)) = runs.first() else {
        let text = "etcd has ended leases or made revisions out of turn while it had no fence; \
                    it has no write to repeat here";
        return Ok(format!("{text}{doubt}"));
    };
    let name = |(first, last): &(i64, i64)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    };
    let mut listed: Vec<_> = runs.iter().take(LISTED_MAX).map(name).collect();
    listed.extend((runs.len() > LISTED_MAX).then(|| format!("and more up to {through}")));
    Ok(format!(
        "etcd has taken writes that this cluster does not have, at its revisions {}; `etcdctl \
         watch --prefix '' -w fields --rev={first}` there shows them by ModRevision; repeat only \
         those{doubt}{caution}",
        listed.join(", ")
    ))
}

/// Whether `revision` only deletes the keys of one lease, which etcd no longer has.
async fn is_expiry(etcd: &Connection, revision: &Revision) -> Result<bool> {
    if !revision.only_deletes() {
        return Ok(false);
    }
    let mut lease = None;
    for record in &revision.records {
        let request = RangeRequest {
            key: record.key(),
            revision: revision.number - 1,
            ..Default::default()
        };
        let before: RangeResponse = etcd.call(path::RANGE, &request).await?;
        let id = before.kvs.first().map_or(0, |pair| pair.lease);
        if id == 0 || *lease.get_or_insert(id) != id {
            return Ok(false);
        }
    }
    Ok(etcd.time_to_live(lease.unwrap_or(0)).await?.is_none())
}
