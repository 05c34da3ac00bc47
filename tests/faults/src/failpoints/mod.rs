//! Every failpoint on real processes: armed, reached, and survived.
//!
//! For each point and each thing that it can do ([`Deed`]) a member is brought to it
//! ([`Scene`]) under load; the line that the process writes as it acts is the proof
//! that it came there. Then everybody must serve again, with everything that was
//! acknowledged, and hold the same.

mod alone;
mod archiving;
mod churn;
mod conversion;
mod counters;
mod deed;
mod lab;
mod repair;
mod scenes;
mod stirs;

use quoin_failpoint::POINTS;
use quoin_tests::cluster::Cluster;
use rand::{SeedableRng, rngs::StdRng, seq::SliceRandom};

pub use deed::{Case, Deed};
pub(super) use deed::{arm, disarm};
pub use lab::Played;
pub use scenes::{Scene, scene_of};

use alone::OwnCluster;
use lab::Lab;

/// What came of a case.
#[derive(Debug)]
pub struct Outcome {
    /// The case.
    pub case: Case,
    /// How it went, or what is wrong.
    pub played: Result<Played, String>,
}

/// Every point outside a move with everything it can do, scene by scene.
#[must_use]
pub fn all_cases() -> Vec<Case> {
    let cases = POINTS.iter().flat_map(|point| {
        let deeds = Deed::of(point).into_iter();
        deeds.map(move |deed| Case { point, deed })
    });
    let mut cases: Vec<Case> = cases.collect();
    cases.retain(|case| scene_of(case.point.name) != Scene::Move);
    cases.sort_by_key(|case| scene_of(case.point.name));
    cases
}

/// Some of them, by seed, scene by scene.
#[must_use]
pub fn sample(mut cases: Vec<Case>, seed: u64, count: usize) -> Vec<Case> {
    cases.shuffle(&mut StdRng::seed_from_u64(seed));
    cases.truncate(count);
    cases.sort_by_key(|case| scene_of(case.point.name));
    cases
}

/// Plays cases one after the other and tells `told` of each. A cluster serves for
/// several; one in which a case fails is left on the disk.
pub async fn run(cases: &[Case], engine: &str, mut told: impl FnMut(&Outcome)) -> Vec<Outcome> {
    let mut lab: Option<Lab> = None;
    let mut outcomes = Vec::new();
    for case in cases {
        let mut own = OwnCluster::new(engine);
        let played = match scenes::play_alone(&mut own, case).await {
            Some(played) => played.map_err(|error| failure(&error, own.cluster.as_mut())),
            None => play_in_lab(&mut lab, engine, case).await,
        };
        let outcome = Outcome {
            case: *case,
            played,
        };
        told(&outcome);
        outcomes.push(outcome);
    }
    if let Some(mut lab) = lab {
        lab.counters.stop().await;
    }
    outcomes
}

/// Leaves the lab for the next case unless this one fails.
async fn play_in_lab(lab: &mut Option<Lab>, engine: &str, case: &Case) -> Result<Played, String> {
    let mut open = match lab.take().filter(Lab::is_young) {
        Some(lab) => lab,
        None => Lab::open(Lab::options().flags([format!("--backend-engine={engine}")]))
            .await
            .map_err(|error| error.to_string())?,
    };
    let played = scenes::play(&mut open, case).await;
    let played = played.map_err(|error| failure(&error, Some(&mut open.cluster)))?;
    *lab = Some(open);
    Ok(played)
}

/// Keeps the cluster's folder, and names it beside the error.
fn failure(error: &crate::Error, cluster: Option<&mut Cluster>) -> String {
    let kept = cluster.and_then(Cluster::keep).unwrap_or_default();
    format!("{error}; logs and data: {}", kept.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_point_is_played_with_all_it_can_do_and_a_seed_samples_the_same() {
        let cases = all_cases();
        for point in POINTS.iter().filter(|it| !it.name.starts_with("move-")) {
            let count = cases
                .iter()
                .filter(|case| case.point.name == point.name)
                .count();
            assert_eq!(count, 2 + usize::from(point.can_fail), "{}", point.name);
        }
        let names = |seed| {
            let some = sample(all_cases(), seed, 5);
            some.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(names(7), names(7));
        assert_ne!(names(7), names(8));
    }
}
