//! How long reads hold the thread that serves connections.
//!
//! On few processors that thread works for Raft too. Very many lists at the same moment,
//! each of them short, would together hold up heartbeats until another member is elected.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

/// Time after which the count begins anew.
const WINDOW: Duration = Duration::from_millis(100);
/// How much of it reads may take: a fraction of the shortest election timeout.
const SHARE: Duration = Duration::from_millis(50);
/// The same for reads of one key. The rest of their calls takes more than the remainder, so only
/// large values reach it. Offloading a small read costs more than doing it.
const POINT_READ_SHARE: Duration = Duration::from_millis(90);

thread_local! {
    /// When the window began, and what reads took since.
    static SPENT: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// Whether this thread has time for another read.
pub(crate) fn is_left() -> bool {
    is_within(SHARE)
}

/// Whether this thread has time for another read of one key.
pub(crate) fn is_left_for_point_read() -> bool {
    is_within(POINT_READ_SHARE)
}

fn is_within(share: Duration) -> bool {
    let spent = SPENT.get();
    spent.is_none_or(|(began, spent)| spent < share || began.elapsed() >= WINDOW)
}

/// Does a read here, and counts its time.
pub(crate) fn counted<T>(read: impl FnOnce() -> T) -> T {
    let before = Instant::now();
    let result = read();
    let took = before.elapsed();
    let window = SPENT.get().filter(|(began, _)| before - *began < WINDOW);
    let (began, spent) = window.unwrap_or((before, Duration::ZERO));
    SPENT.set(Some((began, spent + took)));
    result
}

/// Leaves time only for point reads in the rest of the window.
#[cfg(test)]
pub(super) fn use_up() {
    SPENT.set(Some((Instant::now(), SHARE)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reads_take_a_share_of_each_window() {
        assert!(is_left());
        let began = Instant::now();
        use_up();
        counted(|| ());
        assert!(!is_left() && is_left_for_point_read());
        SPENT.set(Some((began, POINT_READ_SHARE)));
        assert!(!is_left_for_point_read());
        tokio::time::advance(WINDOW).await;
        assert!(is_left());
        counted(|| ());
        assert_eq!(SPENT.get(), Some((began + WINDOW, Duration::ZERO)));
    }
}
