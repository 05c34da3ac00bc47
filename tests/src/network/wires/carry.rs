//! Bytes on their way through a wire: read, held, changed, written.
//!
//! What is read waits in a queue with the moment at which it is due, so that a long
//! line delays without being a narrow one. Order is kept, as TCP keeps it.

use std::sync::Arc;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};

use super::trouble::{Laid, Trouble, Way, chance};
use crate::noise::Noise;

/// Bytes moved at once.
const CHUNK_BYTES: usize = 64 << 10;

/// Pieces under way in one direction of a connection: 2 MiB, then whoever sends
/// has to wait.
const PIECES_MAX: usize = 32;

/// All that is wrong at present.
pub(super) type Troubles = watch::Receiver<Vec<Arc<Laid>>>;

/// A piece under way.
struct Piece {
    bytes: Vec<u8>,
    due: Instant,
    /// The trouble for which it is due only then: when that is lifted, it is due.
    delayed_by: Option<u64>,
    /// The connection ends behind it.
    is_last: bool,
}

/// Carries until either side closes, or trouble breaks the connection.
pub(super) async fn carry(
    from: impl AsyncReadExt + Unpin,
    to: impl AsyncWriteExt + Unpin,
    troubles: Troubles,
    way: Way,
    noise: Option<&Noise>,
) {
    let (tx, rx) = mpsc::channel(PIECES_MAX);
    // The reader's end is the end of the queue, not of what is in it.
    tokio::join!(
        read(from, tx, troubles.clone(), way, noise),
        write(to, rx, troubles, way)
    );
}

async fn read(
    mut from: impl AsyncReadExt + Unpin,
    pieces: mpsc::Sender<Piece>,
    troubles: Troubles,
    way: Way,
    noise: Option<&Noise>,
) {
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut free_at = Instant::now();
    loop {
        let count = tokio::select! {
            count = from.read(&mut chunk) => count,
            // Nobody takes any more.
            () = pieces.closed() => return,
        };
        let Ok(count @ 1..) = count else { return };
        let bytes = chunk.get_mut(..count).unwrap_or_default();
        if let Some(noise) = noise {
            noise.disturb(bytes).await;
        }
        let laid: Vec<_> = troubles.borrow().clone();
        let met = laid.iter().filter(|laid| laid.ways.contains(&way));
        let now = Instant::now();
        let mut piece = Piece {
            bytes: bytes.to_vec(),
            due: now,
            delayed_by: None,
            is_last: false,
        };
        for laid in met {
            meet(laid, &mut piece, now, &mut free_at);
        }
        let is_last = piece.is_last;
        if pieces.send(piece).await.is_err() || is_last {
            return;
        }
    }
}

/// Does to a piece what `laid` says, except to hold it.
fn meet(laid: &Laid, piece: &mut Piece, now: Instant, free_at: &mut Instant) {
    match laid.trouble {
        Trouble::Hold | Trouble::Refuse => return,
        Trouble::Line(line) => {
            let mut free_after = free_at.saturating_duration_since(now);
            let takes = line.takes(piece.bytes.len(), &mut free_after);
            *free_at = now + free_after;
            if now + takes > piece.due {
                (piece.due, piece.delayed_by) = (now + takes, Some(laid.id));
            }
        }
        Trouble::Cut(percent) if chance(percent) => {
            piece.bytes.truncate(piece.bytes.len() / 2);
            piece.is_last = true;
        }
        Trouble::Flip(percent) if chance(percent) => {
            let at = rand::random_range(0..piece.bytes.len().max(1));
            let flip = |byte: &mut u8| *byte ^= 1 << rand::random_range(0..8);
            piece.bytes.iter_mut().skip(at).take(1).for_each(flip);
        }
        Trouble::Swallow(percent) if chance(percent) => {
            piece.bytes.clear();
            piece.is_last = true;
        }
        Trouble::Discard(percent) => {
            let lost = piece.bytes.len() * percent.min(100) as usize / 100;
            piece.bytes.truncate(piece.bytes.len() - lost);
        }
        Trouble::Cut(_) | Trouble::Flip(_) | Trouble::Swallow(_) => return,
    }
    laid.bite();
}

async fn write(
    mut to: impl AsyncWriteExt + Unpin,
    mut pieces: mpsc::Receiver<Piece>,
    mut troubles: Troubles,
    way: Way,
) {
    while let Some(piece) = pieces.recv().await {
        if let Some(id) = piece.delayed_by {
            let lifted = troubles.wait_for(|laid| laid.iter().all(|laid| laid.id != id));
            tokio::select! {
                () = sleep_until(piece.due) => {}
                _ = lifted => {}
            }
        }
        let is_over = !whole(&mut troubles, &[way]).await;
        if is_over || to.write_all(&piece.bytes).await.is_err() || piece.is_last {
            return;
        }
    }
}

/// Waits until connections that are dialled along `way` are refused, or the test is over.
pub(super) async fn refused(mut troubles: Troubles, way: Way) {
    let refuses = |laid: &&Arc<Laid>| laid.trouble == Trouble::Refuse && laid.ways.contains(&way);
    let waiting = troubles.wait_for(|laid| {
        let refusing = laid.iter().find(refuses);
        refusing.inspect(|laid| laid.bite()).is_some()
    });
    let _over = waiting.await;
}

/// Waits until nothing holds these ways; false when the test is over. Whatever
/// holds one of them has bitten.
pub(super) async fn whole(troubles: &mut Troubles, ways: &[Way]) -> bool {
    let holds = |laid: &&Arc<Laid>| ways.iter().any(|way| laid.holds(*way));
    let mut met: Vec<u64> = Vec::new();
    let waiting = troubles.wait_for(|laid| {
        let mut is_held = false;
        for laid in laid.iter().filter(holds) {
            is_held = true;
            if !met.contains(&laid.id) {
                met.push(laid.id);
                laid.bite();
            }
        }
        !is_held
    });
    waiting.await.is_ok()
}
