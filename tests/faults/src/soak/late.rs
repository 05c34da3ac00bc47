//! Watches that begin somewhere in the past, or a little ahead, and end when they have
//! caught up. What they begin at may be compacted; they must be told so, and only then.

use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::timeout;

use super::{
    client::Shared,
    watcher::{Shape, Stopped, Watched, follow},
};
use crate::Result;

/// Longest that one of them lasts.
const LASTS_MAX: Duration = Duration::from_secs(3);

/// Between one and the next.
const PAUSE: Duration = Duration::from_millis(150);

/// Watches again and again until the round ends.
///
/// # Errors
/// A URL is not one.
pub async fn run(shared: Shared, first_revision: i64, seed: u64) -> Result<Vec<Watched>> {
    let mut random = StdRng::seed_from_u64(seed);
    let shape = Shape {
        has_fragments: true,
        ..Shape::default()
    };
    let mut all = Vec::new();
    let mut member = 0;
    while !shared.stop.load(std::sync::atomic::Ordering::Relaxed) {
        tokio::time::sleep(PAUSE).await;
        let told = shared.told.by_all();
        let newest = told.max(first_revision);
        let from = random.random_range(first_revision..=newest + 3);
        let mut watched = shape.begun(from);
        let goal = newest.max(from);
        let enough = |mark| mark >= goal;
        member += 1;
        let url = shared.addresses.url(member);
        let following = follow(&mut watched, &shape, &shared.wire, &url, &enough);
        let Ok(stopped) = timeout(LASTS_MAX, following).await else {
            all.push(watched);
            continue;
        };
        if let Stopped::Compacted(at) = stopped? {
            watched.problem = wrongly(at, watched.mark + 1, shared.told.by_all());
        }
        all.push(watched);
    }
    Ok(all)
}

/// What is wrong with being told that everything up to `at` is compacted, for a watch
/// that wants `next`, when `told` is the newest revision that compactions reach.
#[must_use]
pub fn wrongly(at: i64, next: i64, told: i64) -> Option<String> {
    if at <= next {
        // What is compacted at a revision still has the events of that revision.
        return Some(format!(
            "at {next}, told that everything up to {at} is compacted"
        ));
    }
    (at > told).then(|| format!("told of a compaction at {at}, nobody asked for one behind {told}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_is_told_truly_or_not() {
        assert_eq!(wrongly(9, 5, 12), None);
        assert!(wrongly(5, 5, 12).is_some(), "its events are there");
        assert!(wrongly(4, 5, 12).is_some(), "nothing that it wants is gone");
        assert!(wrongly(13, 5, 12).is_some(), "nobody compacted that far");
    }
}
