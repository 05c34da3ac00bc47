//! A parallel map on threads that end with it. rayon is a dependency only with the sled feature.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

/// `work` of each item, in order. The caller is one of the threads, and does the share of any
/// that cannot be started.
pub(super) fn map<I: Sync, T: Send>(
    threads_count: usize,
    items: &[I],
    work: impl Fn(&I) -> T + Sync,
) -> Vec<T> {
    let next = AtomicUsize::new(0);
    let take_one = || {
        let at = next.fetch_add(1, Ordering::Relaxed);
        Some((at, work(items.get(at)?)))
    };
    let take_all = || Vec::from_iter(std::iter::from_fn(take_one));
    thread::scope(|scope| {
        let builders = (1..threads_count).map(|_| thread::Builder::new().name("index".to_owned()));
        let others = Vec::from_iter(builders.flat_map(|it| it.spawn_scoped(scope, take_all)));
        let mut done = take_all();
        for other in others {
            done.extend(other.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        done.sort_unstable_by_key(|(at, _)| *at);
        done.into_iter().map(|(_, result)| result).collect()
    })
}
