//! The source's side of a standby: the stream of changes, and the answer to announcements.

use std::{sync::Arc, time::Duration};

use futures_util::{Stream, StreamExt, stream};
use prost::Message;
use quoin_proto::etcdserverpb::ResponseHeader;
use quoin_proto::quoinapipb::{AnnounceRequest, AnnounceResponse, FeedResponse, MovePhase};
use quoin_state::cluster::ArchiveMark;
use quoin_state::moving::{Announcement, MoveStep};
use quoin_store::mvcc::change_set::Change;
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Error, Result};
use crate::member::{Local, TICK};
use crate::tail::Tail;
use crate::users::{FeedChanges, Users};
use crate::{release, rival, spent, writer};

const MESSAGE_BYTES: usize = 512 << 10;
/// Entries that are applied within this time share a message.
const GATHER_PAUSE: Duration = Duration::from_millis(5);

struct Sender {
    local: Arc<Local>,
    tail: Tail,
    /// The mark's count when the stream began.
    breaks_count: u64,
    /// When this member last passed the read barrier.
    confirmed: Instant,
    is_behind: bool,
}

/// The headers of the messages have only their revisions.
pub(crate) async fn open(
    local: Arc<Local>,
    after: Option<i64>,
) -> Result<impl Stream<Item = Result<FeedResponse>>> {
    // A lagging member would send older leases and users than the standby has.
    local.confirm().await?;
    let breaks_count = local.mark().breaks_count;
    if matches!(local.phase(), MovePhase::Seeding | MovePhase::Deposed) {
        let heir = rival::heir(&local.mark()).map(|it| it.cluster_id);
        return Err(heir.map_or(Error::Superseded, Error::DeposedBy));
    }
    let tail = Tail::open(&local.store, after)?;
    let sender = Sender {
        local,
        tail,
        breaks_count,
        confirmed: Instant::now(),
        is_behind: true,
    };
    let first = sender.message(Vec::new(), None);
    let rest = stream::try_unfold(sender, |mut sender| async move {
        Ok(Some((sender.next().await?, sender)))
    });
    Ok(stream::iter([Ok(first)]).chain(rest))
}

impl Sender {
    async fn next(&mut self) -> Result<FeedResponse> {
        let (local, index) = (&self.local, self.tail.index);
        if !self.is_behind {
            sleep(GATHER_PAUSE).await;
            let _ = timeout(
                TICK / 2,
                local.applied.wait_until(|| local.applied.index() > index),
            )
            .await;
        }
        // Ends the stream on a member that is cut off, so that the standby asks another.
        if self.confirmed.elapsed() > TICK {
            local.confirm().await?;
            self.confirmed = Instant::now();
        }
        let changes;
        (changes, self.tail) = self.tail.next(MESSAGE_BYTES).await?;
        if local.mark().breaks_count != self.breaks_count {
            return Err(Error::Superseded);
        }
        self.is_behind = self.tail.index == index && !changes.is_empty();
        let users = self.tail.users.take();
        Ok(self.message(changes, users))
    }

    fn message(&self, changes: Vec<Change>, users: Option<Users>) -> FeedResponse {
        let view = self.local.store.read();
        let changes = FeedChanges {
            changes,
            users,
            epoch: view.point().map(|point| point.epoch),
            timeline: ArchiveMark::read(view.backend(), self.local.cluster_id).timeline,
            writer: writer::of(&self.local),
        };
        FeedResponse {
            header: Some(ResponseHeader {
                revision: self.tail.revision(),
                ..Default::default()
            }),
            changes: changes.encode_to_vec().into(),
            index: self.tail.index,
        }
    }
}

/// Runs on the leader, which has therefore stopped renewing leases when it reports a fence.
pub(crate) async fn hear(
    local: &Local,
    standby: AnnounceRequest,
    promotion: Option<u64>,
) -> Result<AnnounceResponse> {
    local.confirm().await?;
    if writer::is_question(&standby) {
        return writer::answer(local, &standby).await;
    }
    let answer = answer(local, standby, promotion).await;
    // The status of a drill says already that the caller, its old source, keeps the clients.
    if !release::is_drill(local) {
        rival::hear(local, standby);
    }
    answer
}

async fn answer(
    local: &Local,
    mut standby: AnnounceRequest,
    promotion: Option<u64>,
) -> Result<AnnounceResponse> {
    let mark = local.mark();
    if local.phase() == MovePhase::Seeding {
        return Err(Error::NoCopy);
    }
    if standby.instance != 0 && standby.source_instance != mark.instance {
        return Err(Error::Refounded);
    }
    if let Some(heir) = rival::heir(&mark)
        && heir.instance != standby.instance
    {
        spent::note_heard(local, &standby, promotion).await?;
        return Err(Error::DeposedBy(heir.cluster_id));
    }
    // A promoted cluster's own moves raise its epoch, and must not depose a reopened source again.
    let is_repeated = standby.is_promoted && spent::is_repeated(local, &standby, promotion);
    // A promotion that is recorded now would not depose this cluster when it opens in a moment.
    if standby.is_promoted && matches!(mark.phase(), MovePhase::Cutting | MovePhase::Returning) {
        return Err(Error::Busy);
    }
    let known = mark
        .standbys
        .iter()
        .find(|it| it.instance == standby.instance);
    // After a reopening, a standby that follows again has forgotten its promotion. Its next one is
    // no repetition, which a release before 0.12.29 cannot show by an id.
    let follows_again = mark.phase() == MovePhase::Open
        && standby.phase() == MovePhase::Following
        && known.is_some_and(|it| it.is_promoted);
    if promotion.is_none() && standby.is_promoted && known.is_some_and(|it| !it.is_promoted) {
        spent::note_unnamed(local, standby.instance).await?;
    }
    if let Some(known) = known.filter(|_| standby.is_promoted || follows_again) {
        // A standby that has returned on an old volume counts its epochs a second time.
        standby.epoch = standby.epoch.max(known.epoch + 1);
    }
    if mark.phase() == MovePhase::None || mark.is_news(&standby) && !is_repeated {
        if mark.phase() == MovePhase::None {
            local.check_releases()?;
        }
        let instance = rand::random_range(1..=u64::MAX);
        local
            .commit(MoveStep::Announce(Announcement { instance, standby }))
            .await?;
    }
    // Not before the step: a leader that dies in between would leave this cluster open for good.
    spent::note_heard(local, &standby, promotion).await?;
    local.moving.hear_standby();
    let mark = local.mark();
    // Apply publishes the mark before the writes of the same entry.
    local.confirm().await?;
    let position = local.store.read().position();
    Ok(AnnounceResponse {
        instance: mark.instance,
        phase: mark.phase,
        fenced_by: mark.fenced_by,
        revision: position.revision,
        index: position.index,
    })
}
