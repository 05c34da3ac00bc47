//! Lifts the fence for the mirror's writes, if etcd shows no other client.
//!
//! etcd has no fence that lets one client through. So the fence is down only while revisions are
//! written, and it stays up while etcd has a watch stream or has lately refused a write.

use futures_util::future::join_all;
use parking_lot::Mutex;
use quoin_failpoint::failpoint;
use quoin_proto::quoinapipb::MovePhase;
use tokio::{sync::Notify, time::Instant};

use crate::error::{Error, Result};
use crate::source::fence::{self, Fence};
use crate::source::{Connection, census::Census};
use crate::{member::step, session::Session};

/// A session after a cut, as `move back` steers it.
#[derive(Debug)]
pub(crate) struct Guarding {
    pub(crate) session: Session,
    /// Begins the next round now.
    pub(crate) wake: Notify,
    pub(crate) steering: Mutex<Steering>,
    pub(super) fence: Fence,
}

/// The step that `move back` has reached. If it `is_forced`, the operator has accepted the risk of
/// etcd's other clients.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Steering {
    Idle,
    CatchingUp {
        is_forced: bool,
    },
    /// Each round also renews every lease, so that it takes as long as the last one will.
    Rehearsing {
        is_forced: bool,
    },
}

#[derive(Debug, Default)]
pub(super) struct Window {
    /// When the fence was lifted; `None` while it stands.
    pub(super) opened: Option<Instant>,
    /// The writes that etcd has refused, and since when that number is unchanged.
    quiet: Option<(i64, Instant)>,
}

impl Guarding {
    pub(crate) fn new(session: Session) -> Self {
        Self {
            fence: Fence::of(&session.mark()),
            session,
            wake: Notify::new(),
            steering: Steering::Idle.into(),
        }
    }
}

impl Window {
    pub(super) async fn open(&mut self, guarding: &Guarding, etcd: &Connection) -> Result<()> {
        let session = &guarding.session;
        let is_forced = match *guarding.steering.lock() {
            Steering::Idle => false,
            Steering::CatchingUp { is_forced } | Steering::Rehearsing { is_forced } => is_forced,
        };
        // `move back` has looked for clients before it held the writes.
        if !is_forced && session.phase() != MovePhase::Returning {
            self.check_quiet(session).await?;
        }
        step(|| {
            failpoint!("move-back-before-lift");
        })
        .await;
        // In this order, so that a deposed leader does not lift its successor's fence.
        let standing = guarding.fence.standing(etcd).await?;
        session.confirm().await?;
        self.opened = Some(Instant::now());
        fence::lift(etcd, &standing).await
    }

    pub(super) async fn close(&mut self, guarding: &Guarding) -> Result<()> {
        if self.opened.take().is_some() {
            step(|| {
                failpoint!("move-back-before-refence");
            })
            .await;
            guarding
                .fence
                .raise(&*guarding.session.link()?.shared().await?)
                .await?;
        }
        Ok(())
    }

    /// The wait of one request timeout also outlasts the writes that members forwarded before the
    /// cut.
    pub(super) async fn check_quiet(&mut self, session: &Session) -> Result<()> {
        let link = session.link()?;
        let all = join_all((0..link.source.endpoints.len()).map(|it| Census::take(link, it))).await;
        let all: Vec<Census> = all.into_iter().collect::<Result<_>>().map_err(|_| {
            Error::HeldBack("the /metrics of a member cannot be read, so it may have clients")
        })?;
        let refused = all
            .iter()
            .map(|it| it.fenced_writes)
            .fold(0, i64::saturating_add);
        self.quiet.take_if(|(before, _)| *before != refused);
        let (_, since) = self.quiet.get_or_insert((refused, Instant::now()));
        Err(Error::HeldBack(
            if all.iter().any(|it| it.watch_streams > 0) {
                "a client still watches it; point that client at this cluster"
            } else if since.elapsed() < session.proposer.timeout() {
                "the leader waits until no other client has tried to write there for some seconds"
            } else {
                return Ok(());
            },
        ))
    }
}
