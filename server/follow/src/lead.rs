//! Runs one session after another while this member leads a cluster that has a source.

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use quoin_base::backoff::Backoff;
use quoin_failpoint::failpoint;
use quoin_proto::quoinapipb::{MovePhase, SourceKind};
use quoin_state::{moving::MoveStep, replica::Phases};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::error::{Error, Result};
use crate::member::{Local, TICK, step};
use crate::outbound::{self, Guarding};
use crate::{inbound, notes::Note, release, session::Session, verbs::Work};

/// The pause after a failed session doubles from this, up to a tick.
const RETRY_PAUSE: Duration = Duration::from_millis(25);

/// A promotion's own bump covers a smaller lead of the source many times over.
const BUMP_MIN: i64 = 100_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Duty {
    None,
    Follow,
    /// Keep the old etcd fenced.
    Guard,
    /// Tell the old Quoin that this cluster has opened.
    Release,
}

/// Runs until dropped. `work` shows the verbs the current session.
pub(crate) async fn run(local: &Arc<Local>, work: &watch::Sender<Work>) {
    let terms = local.terms(Phases::All);
    let sessions = terms.under_each_leader(|leader, term| async move {
        work.send_replace(Work::None);
        if leader == Some(local.member_id) {
            Box::pin(lead(local, term, work)).await;
        }
    });
    sessions.await;
}

async fn lead(local: &Arc<Local>, term: u64, work: &watch::Sender<Work>) -> Infallible {
    let (mut backoff, mut needs_snapshot) = (Backoff::new(RETRY_PAUSE, TICK), false);
    local.figures.send_modify(|figures| {
        figures.activity.clear();
        figures.has_checked_fence = false;
    });
    local.report(None);
    // The last leader may have been comparing hashes.
    local.link.iter().for_each(|link| link.avoid(0));
    loop {
        local
            .moving
            .wait_for(|mark| mark.source.kind() != SourceKind::None || local.link.is_some())
            .await;
        let began = Instant::now();
        let ended = run_session(local, term, work, &mut needs_snapshot).await;
        work.send_replace(Work::None);
        let follows = local.mark().follows();
        local.figures.send_modify(|it| {
            it.concerns.clear();
            if !follows {
                it.etcd_members.clear();
            }
        });
        local.report(ended.as_ref().err());
        let Err(error) = ended else { continue };
        note_bump(local).await;
        // A message over the limit is refused as OutOfRange, like a compacted revision.
        needs_snapshot |= error.is_compacted() || error.code() == Some(tonic::Code::OutOfRange);
        if began.elapsed() > TICK {
            backoff.reset();
            continue;
        }
        let _ = timeout(backoff.next_pause(), duty_ends(local, duty(local))).await;
    }
}

/// A source that has restored itself may be lost again before the promotion, which must not reuse
/// its revisions.
async fn note_bump(local: &Local) {
    let seen = local.link.as_ref().map_or(0, |it| it.greeted_revision());
    let known = Note::BumpedRevision
        .number(local)
        .unwrap_or(0)
        .max(local.revision());
    if local.mark().follows() && seen.saturating_sub(known) > BUMP_MIN {
        // The next failed session tries again.
        let _ = Note::BumpedRevision.write(local, &seen.to_string()).await;
    }
}

/// `Ok` if the duty has changed, or a verb has ended the session.
async fn run_session(
    local: &Arc<Local>,
    term: u64,
    work: &watch::Sender<Work>,
    needs_snapshot: &mut bool,
) -> Result<()> {
    local.gate.pass().await?;
    if duty(local) == Duty::None {
        let watching = Box::pin(release::watch_standby(local));
        tokio::select! {
            biased;
            () = duty_ends(local, Duty::None) => {}
            never = watching, if local.link.is_some() => match never {},
        }
        local.figures.send_modify(|it| {
            it.concerns.clear();
            // A primary that becomes a standby would count its lag from its own last cut.
            it.current_at = None;
        });
    }
    let session = Session::attach(local, term).await?;
    let (duty, _ends) = (duty(local), session.ended.drop_guard_ref());
    work.send_replace(Work::Attached(session.clone()));
    let running = async {
        if matches!(duty, Duty::Guard | Duty::Release) {
            step(|| {
                failpoint!("move-before-retire");
            })
            .await;
        }
        match duty {
            Duty::None => pending().await,
            Duty::Follow => {
                // A promotion opens this cluster without a fence.
                local.note_checked_fence(false);
                inbound::run(&session, *needs_snapshot, |following| {
                    *needs_snapshot = false;
                    work.send_replace(Work::Following(following));
                })
                .await
            }
            Duty::Guard => {
                let guarding = Arc::new(Guarding::new(session.clone()));
                work.send_replace(Work::Guarding(Arc::clone(&guarding)));
                // Once etcd is stopped, the operator names a standby in `--follow`.
                let watching = Box::pin(release::watch_standby(local));
                tokio::select! {
                    biased;
                    never = outbound::run(&guarding) => never,
                    never = watching => never,
                }
            }
            Duty::Release => {
                let show = || drop(work.send_replace(Work::Released(session.clone())));
                release::run(&session, show).await
            }
        }
    };
    let Err(error) = tokio::select! {
        biased;
        () = duty_ends(local, duty) => return Ok(()),
        failed = running => failed,
        () = session.ended.cancelled() => return Ok(()),
    };
    // A leader whose own state is the wrong one would blame the source.
    if matches!(error, Error::Diverged(_)) && local.is_undisputed().await {
        tracing::error!(%error, "this cluster stops following; see `quoinctl move status`");
        session.commit(MoveStep::Halt(error.to_string())).await?;
    }
    Err(error)
}

fn duty(local: &Local) -> Duty {
    use MovePhase::{Cutting, Following, Open, Seeding};
    let (mark, has_link) = (local.mark(), local.link.is_some());
    match (local.phase(), mark.source.kind()) {
        (Seeding | Following | Cutting, _) => Duty::Follow,
        _ if mark.is_halted => Duty::None,
        _ if local.guards_etcd() => Duty::Guard,
        (Open, SourceKind::Quoin) if has_link => Duty::Release,
        _ => Duty::None,
    }
}

async fn duty_ends(local: &Local, current: Duty) {
    local.moving.wait_for(|_| duty(local) != current).await;
}
