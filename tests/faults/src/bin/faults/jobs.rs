//! Seeds, or bugs to look for, that are worked on by several threads, and looked at by one.

use std::num::NonZero;
use std::ops::ControlFlow;
use std::sync::mpsc::sync_channel;
use std::thread;

use parking_lot::Mutex;

use crate::simulate::Fallible;

/// As many jobs as there are processors.
pub(crate) fn processors() -> NonZero<usize> {
    thread::available_parallelism().unwrap_or(NonZero::<usize>::MIN)
}

/// Does `work` for each of `seeds`, `jobs` at a time, and gives `take` the results as they
/// come. Once it breaks, no seed is begun; those that are under way are still taken.
///
/// # Errors
/// The first one of `take`.
pub(crate) fn each<S, T: Send>(
    seeds: impl Iterator<Item = S> + Send,
    jobs: NonZero<usize>,
    work: impl Fn(S) -> T + Sync,
    mut take: impl FnMut(T) -> Fallible<ControlFlow<()>>,
) -> Fallible<()> {
    let seeds = Mutex::new(Some(seeds));
    let next = || seeds.lock().as_mut()?.next();
    let (done, results) = sync_channel(0);
    thread::scope(|scope| {
        for done in vec![done; jobs.get()] {
            let (next, work) = (&next, &work);
            scope.spawn(move || while next().is_some_and(|seed| done.send(work(seed)).is_ok()) {});
        }
        for result in results {
            if take(result)?.is_break() {
                *seeds.lock() = None;
            }
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    const THREE: NonZero<usize> = NonZero::new(3).unwrap();

    #[test]
    fn seeds_are_worked_on_together_and_taken_once() {
        let (together, mut taken) = (Barrier::new(THREE.get()), Vec::new());
        let work = |seed| (together.wait(), seed).1;
        let take = |seed| {
            taken.push(seed);
            Ok(ControlFlow::Continue(()))
        };
        each(0..9, THREE, work, take).unwrap();
        taken.sort_unstable();
        assert_eq!(taken, Vec::from_iter(0..9));
    }

    #[test]
    fn a_break_and_an_error_end_endless_seeds() {
        let mut count = 0;
        let take = |_| {
            count += 1;
            Ok(ControlFlow::Break(()))
        };
        each(0.., THREE, |seed| seed, take).unwrap();
        assert!((1..=THREE.get() + 1).contains(&count), "{count}");
        let failed = each(0.., THREE, |seed| seed, |_| Err("no room".into()));
        assert_eq!(failed.unwrap_err().to_string(), "no room");
    }
}
