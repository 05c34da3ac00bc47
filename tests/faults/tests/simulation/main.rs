//! Simulated clusters: fixed seeds and fresh ones, the same twice, and planted faults.
#![expect(clippy::unwrap_used, reason = "a failing test is its error path")]

use std::path::Path;
use std::time::SystemTime;

use quoin_faults::simulation::{Outcome, Plant, Settings, Situation, run_apart};

/// A seed in which a member is started on a log with a misdirected write.
const MISDIRECTED: u64 = 176;
/// A seed in which authentication is enabled.
const WITH_USERS: u64 = 1;
/// A seed with encryption in which a revert meets a change.
const WITH_REVERTS: u64 = 9;
/// A seed with an archive whose storage fails and whose objects expire.
const WITH_ARCHIVE: u64 = 5;

/// A seed whose clients compact so often that a standby seeds again.
const RESEEDS: u64 = 52;

fn run(seed: u64, settings: &Settings) -> Outcome {
    run_apart(Path::new(env!("CARGO_BIN_EXE_faults")), seed, settings).unwrap()
}

fn short() -> Settings {
    Settings {
        trouble_seconds: 14,
        ..Settings::default()
    }
}

/// A short run with `situation` and no other fault; any seed will do.
fn forced(situation: Situation) -> Outcome {
    let settings = Settings {
        situation: Some(situation),
        is_calm: true,
        trouble_seconds: 6,
        ..Settings::default()
    };
    run(2, &settings)
}

fn keeps_its_promises(seed: u64) {
    let outcome = run(seed, &short());
    assert_eq!(
        outcome.violation, None,
        "again: faults replay {seed} --trouble-seconds 14"
    );
    assert!(outcome.writes > 0 && outcome.events > 0);
}

#[test]
fn a_seed_repeats_exactly() {
    let hashes = [3, 17].map(|seed| {
        let (first, again) = (run(seed, &short()), run(seed, &short()));
        assert_eq!((&first.hash, first.events), (&again.hash, again.events));
        first.hash
    });
    assert_ne!(hashes[0], hashes[1]);
}

#[test]
fn without_faults_everything_is_answered() {
    let settings = Settings {
        is_calm: true,
        ..short()
    };
    let outcome = run(17, &settings);
    assert_eq!(outcome.violation, None);
    assert!(outcome.writes > 100 && outcome.reads > 100, "{outcome:?}");
}

#[test]
fn fixed_seeds_keep_their_promises() {
    (1000..1004).for_each(keeps_its_promises);
}

#[test]
fn a_cluster_goes_on_without_a_member_that_refuses_a_misdirected_write() {
    let outcome = run(MISDIRECTED, &Settings::default());
    assert_eq!(outcome.violation, None);
    let count = |kind| outcome.by_kind.get(kind).copied();
    assert_eq!([count("misdirect"), count("lost")], [Some(1); 2]);
}

#[test]
fn a_put_that_is_under_way_when_clients_end_is_in_the_history() {
    let outcome = forced(Situation::LatePut);
    assert_eq!(outcome.violation, None);
    for kind in ["late-put", "late-put-in-history"] {
        assert_eq!(outcome.by_kind.get(kind), Some(&1), "{kind}: {outcome:?}");
    }
}

#[test]
fn watches_come_to_their_end_among_members_that_were_never_added() {
    let outcome = forced(Situation::Strangers);
    assert_eq!(outcome.violation, None);
    assert_eq!(outcome.by_kind.get("stranger"), Some(&3), "{outcome:?}");
}

#[test]
fn a_connected_quorum_makes_progress_on_real_links_and_disks() {
    for situation in Situation::OF_THE_FIELD {
        let outcome = forced(situation);
        assert_eq!(outcome.violation, None);
        assert_eq!(outcome.by_kind.get("endured"), Some(&1), "{situation:?}");
    }
}

#[test]
fn nospace_may_stay_where_no_history_is_left_to_compact() {
    assert_eq!(run(660_000_142, &Settings::default()).violation, None);
}

#[test]
fn fresh_seeds_keep_their_promises() {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let fresh = since.as_secs() & 0xff_ffff;
    (fresh..fresh + 2).for_each(keeps_its_promises);
}

#[test]
fn every_planted_fault_is_seen() {
    for plant in Plant::ALL {
        let settings = Settings {
            plant: Some(plant),
            ..Settings::default()
        };
        let is_seen = |seed: &u64| run(*seed, &settings).violation.is_some();
        // Few seeds show an old disk, so the search begins at one that does.
        let first = if matches!(plant, Plant::OldDisk) {
            18
        } else {
            1
        };
        assert!(
            (first..first + 29).any(|seed| is_seen(&seed)),
            "{plant:?} is not seen"
        );
    }
}

#[test]
fn a_follower_that_stalls_after_lost_frames_is_seen() {
    let fixed = calm(Situation::LostFrames);
    let planted = Settings {
        armed: "raft-lost-frames-unnoticed=on".into(),
        ..fixed.clone()
    };
    let stalls = |seed: &u64| {
        let violation = run(*seed, &planted).violation;
        violation.is_some_and(|text| text.contains("did not settle"))
    };
    let seed = (12..112).find(stalls).unwrap();
    let outcome = run(seed, &fixed);
    assert_eq!(outcome.violation, None);
    assert!(outcome.by_kind.contains_key("discard"), "{outcome:?}");
}

#[test]
fn tenants_come_and_go_and_a_missing_permission_check_is_seen() {
    let calm = Settings {
        is_calm: true,
        trouble_seconds: 6,
        ..Settings::default()
    };
    let outcome = run(WITH_USERS, &calm);
    assert_eq!(outcome.violation, None);
    assert!(outcome.by_kind["tenant"] >= 3, "{outcome:?}");
    for bug in ["auth-watch-checked-once", "auth-read-unchecked"] {
        let armed = format!("{bug}=on");
        let outcome = run(
            WITH_USERS,
            &Settings {
                armed,
                ..calm.clone()
            },
        );
        let violation = outcome.violation.unwrap_or_default();
        assert!(
            violation.contains("against the permissions"),
            "{bug}: {violation}"
        );
    }
}

#[test]
fn reverts_are_made_and_refused_and_one_over_a_change_is_seen() {
    let mut calm = Settings {
        is_calm: true,
        ..Settings::default()
    };
    let outcome = run(WITH_REVERTS, &calm);
    assert_eq!(outcome.violation, None);
    let has = |kind| outcome.by_kind.contains_key(kind);
    assert!(has("revert") && has("revert-conflict"), "{outcome:?}");
    assert!(has("encrypted"), "{outcome:?}");
    calm.armed = "apply-revert-over-change=on".into();
    let violation = run(WITH_REVERTS, &calm).violation.unwrap_or_default();
    assert!(violation.contains("a revert contradicts"), "{violation}");
}

#[test]
fn an_archive_on_a_failing_storage_restores_and_its_planted_bugs_are_seen() {
    let mut settings = Settings {
        trouble_seconds: 8,
        ..Settings::default()
    };
    let outcome = run(WITH_ARCHIVE, &settings);
    assert_eq!(outcome.violation, None);
    let has = |kind| outcome.by_kind.contains_key(kind);
    assert!(has("archive-down") || has("archive-refused"), "{outcome:?}");
    assert!(
        ["archive-restore", "archive-expiry"].into_iter().all(has),
        "{outcome:?}"
    );
    for (bug, first) in [
        ("expires-kept-base", 5),
        ("hold-ignored", 3),
        ("tables-not-resent", 16),
    ] {
        settings.armed = format!("archive-{bug}=on");
        // A standby reads the same feed, so its checker may see the bug in an earlier seed.
        let mut seen = (first..30).filter_map(|seed| run(seed, &settings).violation);
        assert!(seen.any(|text| text.contains("archive: ")), "{bug}");
    }
}

fn calm(situation: Situation) -> Settings {
    Settings {
        situation: Some(situation),
        is_calm: true,
        trouble_seconds: 1,
        ..Settings::default()
    }
}

/// Runs seeds, none with a violation, until all `kinds` occur in one.
fn assert_occur(kinds: &[&str], settings: &Settings) {
    let has_all = |seed| {
        let outcome = run(seed, settings);
        assert_eq!(outcome.violation, None, "seed {seed}");
        kinds.iter().all(|kind| outcome.by_kind.contains_key(*kind))
    };
    assert!((5..15).any(has_all), "{kinds:?}");
}

/// Finds the planted `bug` from the seed `first` on, by one of its `signs`, and again in a replay.
fn assert_seen(bug: &str, first: u64, mut settings: Settings, signs: &[&str]) {
    settings.armed = format!("{bug}=on");
    let mut outcomes = (first..first + 40).map(|seed| run(seed, &settings));
    let seen = outcomes.find(|it| it.violation.is_some()).unwrap();
    let violation = seen.violation.unwrap();
    assert!(signs.iter().any(|it| violation.contains(it)), "{violation}");
    assert_eq!(run(seen.seed, &settings).hash, seen.hash);
}

#[test]
fn a_pair_switches_and_promotes_and_an_opening_before_the_drain_is_seen() {
    let settings = calm(Situation::Promotion);
    let kinds = ["move-switch", "move-promotion", "move-forced-standby"];
    assert_occur(&kinds, &settings);
    assert_seen("move-open-before-drain", 3, settings, &["opens without"]);
}

#[test]
fn a_pair_moves_from_etcd_and_back_and_a_stale_read_is_seen() {
    let settings = calm(Situation::MoveFromEtcd);
    assert_occur(
        &[
            "move-cut-from-etcd",
            "move-back",
            "move-lease-id-reused",
            "move-etcd-on-old-volumes",
        ],
        &settings,
    );
    assert_seen(
        "move-read-without-source",
        2,
        settings,
        &["answered before", "cannot be read"],
    );
}

#[test]
fn a_standby_is_promoted_in_the_middle_of_a_second_seed() {
    assert_occur(&["move-promotion-in-seed"], &calm(Situation::Promotion));
}

/// In this seed the link stays at 30 ms, while clients make 48 revisions a second.
#[test]
fn a_rollback_catches_up_over_a_slow_link() {
    let outcome = run(381_000_501, &Settings::default());
    assert_eq!(outcome.violation, None);
    assert!(outcome.by_kind.contains_key("move-back"), "{outcome:?}");
}

#[test]
fn a_pair_whose_second_seed_keeps_deleted_keys_is_seen() {
    let settings = Settings {
        situation: Some(Situation::Standby),
        ..short()
    };
    assert_seen(
        "move-seed-keeps-deleted",
        RESEEDS,
        settings,
        &["the copy has the keys", "has halted"],
    );
}

#[test]
fn managed_members_replace_lost_disks_and_a_second_cluster_is_seen() {
    let settings = Settings {
        situation: Some(Situation::Managed),
        trouble_seconds: 8,
        ..Settings::default()
    };
    assert_occur(&["found", "enrol", "wipe", "wipe-last"], &settings);
    let settings = calm(Situation::Managed);
    assert_seen(
        "enrol-founds-by-majority",
        9,
        settings,
        &["founds a cluster beside"],
    );
}

/// The accident does no harm in the seed in which the planted `bug` shows its `sign`.
fn assert_harmless_unless(accident: Situation, bug: &str, first: u64, sign: &str) {
    let planted = Settings {
        armed: format!("{bug}=on"),
        ..calm(accident)
    };
    let is_seen = |seed: &u64| {
        run(*seed, &planted)
            .violation
            .is_some_and(|it| it.contains(sign))
    };
    let seed = (first..first + 100).find(is_seen).unwrap();
    assert_eq!(run(seed, &calm(accident)).violation, None, "seed {seed}");
}

#[test]
fn a_stale_leader_serves_no_read_and_ends_no_lease() {
    let stale = Situation::StaleLeader;
    assert_harmless_unless(stale, "raft-read-without-quorum", 1, "revision");
    assert_harmless_unless(stale, "apply-expiry-of-old-leader", 1, "before its time");
}

#[test]
fn rolled_back_volumes_overwrite_no_survivor() {
    assert_harmless_unless(
        Situation::RolledBackVolumes,
        "raft-fork-unnoticed",
        9,
        "has overwritten",
    );
}

#[test]
fn a_founder_without_its_volume_elects_no_member_that_is_behind() {
    let late = Situation::LateVolume;
    assert_harmless_unless(late, "raft-empty-member-votes", 22, "stale answer");
}

#[test]
fn a_cloned_member_takes_no_place() {
    assert_harmless_unless(
        Situation::ClonedMember,
        "raft-clone-unnoticed",
        4,
        "a clone has served",
    );
}

#[test]
fn a_cloned_cluster_mixes_no_histories() {
    assert_harmless_unless(
        Situation::ClonedCluster,
        "archive-epochs-ignored",
        8,
        "mixes histories",
    );
}

#[test]
fn a_forced_cluster_deletes_no_returning_volume() {
    assert_harmless_unless(
        Situation::ForcedCluster,
        "enrol-deletes-without-proof",
        5,
        "its cluster lacks",
    );
}

#[test]
fn a_drill_that_has_owned_the_archive_is_not_productions_past() {
    assert_harmless_unless(
        Situation::LostDisks,
        "archive-descent-ignored",
        1,
        "production's past",
    );
}

#[test]
fn a_drill_does_not_replace_production() {
    assert_harmless_unless(
        Situation::SecondCluster,
        "archive-owner-ignored",
        2,
        "of a drill",
    );
}

#[test]
fn a_slow_clock_restores_no_later_state() {
    assert_harmless_unless(
        Situation::ClockJumps,
        "archive-time-trusts-clock",
        1,
        "gives the later",
    );
}

#[test]
fn an_outvoted_clock_dates_nothing() {
    let outcomes = (1..100).map(|seed| run(seed, &calm(Situation::ClockJumps)));
    let outvoted = outcomes.filter(|it| it.by_kind.contains_key("accident-clock-outvoted"));
    let violations = Vec::from_iter(outvoted.take(4).map(|it| it.violation));
    assert_eq!(violations, [None, None, None, None]);
}

#[test]
fn a_short_listing_expires_nothing() {
    assert_harmless_unless(
        Situation::ShortListings,
        "archive-expires-by-listing",
        5,
        "inside the retention",
    );
}

#[test]
fn a_damaged_member_lets_no_cluster_be_founded() {
    let plant = "repair-renames-first";
    assert_harmless_unless(Situation::Managed, plant, 1, "founds a cluster beside");
}

#[test]
fn an_outdated_list_founds_no_second_cluster() {
    assert_harmless_unless(
        Situation::Managed,
        "enrol-ignores-callers",
        9,
        "founds a cluster beside",
    );
}

#[test]
fn a_cluster_gets_green_again_after_late_mounts_and_lost_disks() {
    assert_occur(&["accident-old-data-deleted"], &calm(Situation::LateVolume));
    assert_occur(&["archive-mounted"], &calm(Situation::LateArchive));
    // Some seeds restore by hand, behind a drill.
    let mut runs = (1..20).map(|seed| (seed, run(seed, &calm(Situation::LostDisks))));
    let (seed, first) = runs
        .find(|(_, it)| !it.by_kind.contains_key("accident-restored-behind-drill"))
        .unwrap();
    let again = run(seed, &calm(Situation::LostDisks));
    assert_eq!((first.violation, first.hash), (None, again.hash));
    let has = |kind| first.by_kind.contains_key(kind);
    assert!(has("accident-restored") && !has("accident-take-over"));
}
