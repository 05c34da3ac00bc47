//! Two sites with one archive, whose timelines take the writes in turns.

use std::fs;

use quoin_archive::{Owner, Timeline};
use quoin_proto::quoinapipb::{MovePhase, MoveRequest, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{moving, wait};

use super::fixture::{Site, wait_gauge};
use super::ownership::BUMP;
use super::standby::{follow, wait_opened};
use crate::support::put;
use crate::wrong_data::copy;

/// Each of the two has the other in `--follow`. Position 0 is the first primary.
struct Sites {
    site: Site,
    second: Cluster,
    timelines: Vec<Timeline>,
}

impl Sites {
    async fn start() -> Self {
        let mut site = Site::start(Options::new(1)).await;
        site.write(&["put who first"]).await;
        let second = follow(&site, &[]).await;
        site.cluster.terminate(0).await.unwrap();
        let follows = format!("--follow={}", second.url(0));
        site.cluster.set_flags(0, &[&follows]).unwrap();
        site.cluster.start_all().unwrap();
        site.cluster.wait_ready().await.unwrap();
        let timelines = Timeline::all(&site.storage()).unwrap();
        Self {
            site,
            second,
            timelines,
        }
    }

    fn cluster(&mut self, position: usize) -> &mut Cluster {
        [&mut self.site.cluster, &mut self.second][position]
    }

    /// Lets `position` take the writes, and returns the revision of its first, once it is archived.
    async fn open(&mut self, position: usize, verb: Verb) -> i64 {
        let cluster = self.cluster(position);
        let is_ready = moving::wait_status(cluster, "the standby", |it| {
            it.phase() == MovePhase::Following && it.problem.is_empty() == (verb == Verb::Cut)
        });
        is_ready.await.unwrap();
        let request = MoveRequest {
            force: true,
            ..moving::request(verb)
        };
        moving::complete(cluster, 0, request).await.unwrap();
        let revision = put(cluster, 0, "who", "next").await;
        wait_gauge(cluster, "revision", |it| it >= revision).await;
        wait_opened(&self.site, self.timelines[position].id()).await;
        let has_source = || self.timelines[1].source().unwrap().is_some();
        let recorded = wait::until_true("the source", wait::DEADLINE, has_source);
        recorded.await.unwrap();
        revision
    }

    /// Returns the warnings.
    fn take_over(&self, position: usize) -> String {
        let id = self.timelines[position].id();
        let line = format!("archive take-over archive --timeline={id}");
        self.site.run(&line, 0).1
    }

    async fn switch_to(&mut self, position: usize) {
        let revision = self.open(position, Verb::Cut).await;
        wait_gauge(self.cluster(1 - position), "revision", |it| it >= revision).await;
        let said = self.take_over(position);
        assert!(!said.contains("lacks the revisions"), "{said}");
        wait_gauge(self.cluster(position), "owner", |it| it == 1).await;
    }
}

#[tokio::test]
async fn a_take_over_names_only_the_revisions_that_a_promotion_has_lost() {
    for switches in [&[][..], &[1, 0]] {
        let mut sites = Sites::start().await;
        for &position in switches {
            sites.switch_to(position).await;
        }
        let shared = put(&sites.site.cluster, 0, "who", "shared").await;
        wait_gauge(&sites.second, "revision", |it| it >= shared).await;
        sites.second.kill_all().unwrap();
        sites.site.write(&["put who lost"]).await;
        sites.site.cluster.kill_all().unwrap();
        sites.second.start_all().unwrap();
        sites.open(1, Verb::Promote).await;
        let (said, lost) = (sites.take_over(1), shared + 1);
        let note = format!("lacks the revisions {lost} to {lost} ");
        assert!(said.contains(&note), "{said}");
    }
}

#[derive(Clone, Copy)]
enum Comeback {
    Restore,
    /// The copy of the archive leaves the older `followed.json` in place.
    Restart,
    /// Its bump passes that of the promotion.
    ForcedStart,
}

const COMEBACKS: [Comeback; 3] = [Comeback::Restore, Comeback::Restart, Comeback::ForcedStart];

/// The owner goes on from a mirror of the archive that lacks the promotion of its standby.
async fn assert_late_promotion_contests(switches: &[usize], comeback: Comeback) {
    let mut sites = Sites::start().await;
    for &position in switches {
        sites.switch_to(position).await;
    }
    let owner = *switches.last().unwrap();
    sites.cluster(1 - owner).kill_all().unwrap();
    sites.cluster(owner).kill_all().unwrap();
    let [archive, mirror, whole] = ["archive", "mirror", "whole"].map(|it| sites.site.path(it));
    copy(&archive, &mirror);
    sites.cluster(1 - owner).start_all().unwrap();
    sites.open(1 - owner, Verb::Promote).await;
    sites.cluster(1 - owner).kill_all().unwrap();
    fs::rename(&archive, &whole).unwrap();
    fs::rename(&mirror, &archive).unwrap();
    let late = sites.timelines[1 - owner].id().to_owned();
    match comeback {
        Comeback::Restore => {
            sites.site.cluster.set_flags(0, &[]).unwrap();
            sites.site.restore(&format!("{BUMP} --take-over")).await;
            sites.site.wait_line(owner + 2).await;
        }
        Comeback::Restart => {
            fs::remove_file(whole.join(&late).join("followed.json")).unwrap();
            sites.cluster(owner).start_all().unwrap();
            wait_gauge(sites.cluster(owner), "owner", |it| it == 1).await;
        }
        Comeback::ForcedStart => {
            let (cluster, bump) = (sites.cluster(owner), 3_000_000_000);
            let amount = format!("--force-new-cluster-bump-amount={bump}");
            let flags = ["--force-new-cluster", &amount, "--follow="];
            cluster.set_flags(0, &flags).unwrap();
            cluster.start_all().unwrap();
            wait_gauge(cluster, "revision", |it| it >= bump).await;
            wait_gauge(cluster, "owner", |it| it == 1).await;
        }
    }

    copy(&whole.join(&late), &archive.join(&late));
    let rival = || Owner::read(&*sites.site.storage()).unwrap()?.contested_by;
    let is_contested = || rival().as_ref() == Some(&late);
    let contested = wait::until_true("the contest", wait::DEADLINE, is_contested);
    contested.await.unwrap();
}

#[tokio::test]
async fn the_late_promotion_of_a_former_primary_contests_the_owner() {
    for comeback in COMEBACKS {
        assert_late_promotion_contests(&[1], comeback).await;
    }
}

#[tokio::test]
async fn so_does_that_of_a_standby_which_has_switched_back() {
    for comeback in COMEBACKS {
        assert_late_promotion_contests(&[1, 0], comeback).await;
    }
}

#[tokio::test]
async fn a_lost_primary_that_returns_after_the_take_over_does_not_contest_it() {
    let mut sites = Sites::start().await;
    sites.switch_to(1).await;
    let (first, second) = (sites.timelines[0].clone(), sites.timelines[1].clone());
    let has_standby = || second.has_standby().unwrap();
    let recorded = wait::until_true("the standby", wait::DEADLINE, has_standby);
    recorded.await.unwrap();
    sites.second.kill_all().unwrap();
    sites.open(0, Verb::Promote).await;
    sites.take_over(0);
    second.write_superseded(u64::MAX).unwrap();
    // Each look begins by correcting the records of the cluster's hosts.
    let site_records = || first.sites().unwrap();
    for _ in 0..3 {
        site_records()
            .into_iter()
            .for_each(|it| first.leave_site(it).unwrap());
        let looked = wait::until_true("a look", wait::DEADLINE, || !site_records().is_empty());
        looked.await.unwrap();
    }
    sites.site.wait_line(1).await;
}
