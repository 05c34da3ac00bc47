//! Scrapes members, and remembers which families of metrics have moved.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    ops::RangeBounds,
};

use parking_lot::Mutex;
use quoin_tests::{cluster::Cluster, http, wait};

/// What all scrapes so far have shown.
#[derive(Default)]
pub(super) struct Observer(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    families: BTreeSet<String>,
    /// Families that moved, and constants that were asserted.
    proven: BTreeSet<String>,
    /// The series of each gauge at the first scrape of a process, by process id and family.
    first_gauges: BTreeMap<(u32, String), String>,
}

/// The samples of one scrape, each with its name and labels as in the text.
pub(super) struct Scrape(Vec<(String, f64)>);

/// One member as the observer sees it.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    observer: &'a Observer,
    cluster: &'a Cluster,
    position: usize,
}

impl Observer {
    pub(super) fn of<'a>(&'a self, cluster: &'a Cluster, position: usize) -> Target<'a> {
        Target {
            observer: self,
            cluster,
            position,
        }
    }

    pub(super) fn families(&self) -> BTreeSet<String> {
        self.0.lock().families.clone()
    }

    pub(super) fn proven(&self) -> BTreeSet<String> {
        self.0.lock().proven.clone()
    }

    /// A counter or histogram has moved if it is above 0, a gauge if one process has shown it
    /// in two ways.
    fn record(&self, process: u32, text: &str) -> Scrape {
        let (mut seen, mut all) = (self.0.lock(), Vec::new());
        for block in text.split("# TYPE ").skip(1) {
            let mut lines = block.lines().filter(|line| !line.starts_with('#'));
            let (family, kind) = lines.next().unwrap().split_once(' ').unwrap();
            let samples = lines.map(|line| line.rsplit_once(' ').unwrap());
            let samples =
                samples.map(|(series, value)| (series.to_owned(), value.parse().unwrap()));
            let samples: Vec<(String, f64)> = samples.collect();
            let has_moved = if kind == "gauge" {
                let shown = format!("{samples:?}");
                let first = seen.first_gauges.entry((process, family.to_owned()));
                *first.or_insert_with(|| shown.clone()) != shown
            } else {
                samples.iter().any(|(_, value)| *value > 0.0)
            };
            seen.families.insert(family.to_owned());
            seen.proven.extend(has_moved.then(|| family.to_owned()));
            all.extend(samples);
        }
        Scrape(all)
    }
}

impl Scrape {
    /// The sum of the samples that `selector` names: a name, then any `label="value"` pairs,
    /// separated by spaces. `None` if there is no such sample.
    pub(super) fn find(&self, selector: &str) -> Option<f64> {
        let mut words = selector.split(' ');
        let (name, labels): (_, Vec<_>) = (words.next().unwrap(), words.collect());
        let matching = self.0.iter().filter(|(series, _)| {
            series.split('{').next() == Some(name) && labels.iter().all(|one| series.contains(one))
        });
        matching
            .map(|(_, value)| *value)
            .reduce(|sum, one| sum + one)
    }

    /// As [`Self::find`], and 0 for a series that does not exist yet.
    pub(super) fn sum(&self, selector: &str) -> f64 {
        self.find(selector).unwrap_or(0.0)
    }
}

impl Target<'_> {
    /// Scrapes the member, as soon as it listens.
    pub(super) async fn scrape(self) -> Scrape {
        let member = self.cluster.member(self.position).unwrap();
        let fetch = async || http::send_to(member, "GET", "/metrics", "").await;
        let (_, text) = wait::until("metrics", wait::DEADLINE, fetch).await.unwrap();
        let process = member.process.as_ref().unwrap().id();
        self.observer.record(process, &text)
    }

    /// Waits until the samples exist and their sum is in `range`.
    pub(super) async fn within(self, selector: &str, range: impl RangeBounds<f64> + Debug) {
        let what = format!("m{}: {selector} in {range:?}", self.position);
        let reached = wait::until(&what, wait::DEADLINE, async || {
            match self.scrape().await.find(selector) {
                Some(value) if range.contains(&value) => Ok(()),
                found => Err(format!("{found:?}")),
            }
        });
        reached.await.unwrap();
    }

    /// Waits until the sum is exactly `value`.
    pub(super) async fn is(self, selector: &str, value: f64) {
        self.within(selector, value..=value).await;
    }

    /// Waits until the sum is at least 1.
    pub(super) async fn rises(self, selector: &str) {
        self.within(selector, 1.0..).await;
    }

    /// Asserts the value of a metric that never changes while a member runs.
    pub(super) async fn constant(self, selector: &str, range: impl RangeBounds<f64> + Debug) {
        self.within(selector, range).await;
        let family = selector.split(' ').next().unwrap().to_owned();
        self.observer.0.lock().proven.insert(family);
    }

    /// The member's id.
    pub(super) async fn id(self) -> u64 {
        let status = self.cluster.status(self.position).await.unwrap();
        status.header.unwrap().member_id
    }
}
