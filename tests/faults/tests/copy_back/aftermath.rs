//! The time after the disaster. Nobody waits for the copy, and the operator names no timeline
//! that lacks a visible write of production, and so accepts no loss.

use std::fs;

use rand::RngExt;

use crate::standby::{self, Record};
use crate::{copier::Copier, host::Keys, world::World};

const STEPS_DURING_COPY_MAX: usize = 3;
const STEPS_AFTER_COPY_MAX: usize = 2;

#[derive(Clone, Copy, Debug)]
enum Step {
    EmptyStart,
    Restore,
    /// Without `--take-over`.
    RestoreAsGuest,
    /// The same once or twice. If that has all that production's timeline shows, the operator names
    /// the new one.
    RestoreAndTakeOver,
    ForcedStart,
    Restart,
    /// A volume of an earlier time returns.
    OldVolume,
    /// The operator names the timeline of the member.
    TakeOver,
    /// The operator restores any timeline by its name.
    RestoreByName,
}

const STEPS: [Step; 16] = {
    use Step::*;
    [
        EmptyStart,
        EmptyStart,
        EmptyStart,
        Restore,
        Restore,
        Restore,
        RestoreAsGuest,
        RestoreAndTakeOver,
        RestoreAndTakeOver,
        ForcedStart,
        Restart,
        OldVolume,
        OldVolume,
        TakeOver,
        TakeOver,
        RestoreByName,
    ]
};

/// The records that tell what a timeline began with, and what an operator has decided.
const OWN_RECORDS: [&str; 4] = ["outlived", "waived", "source", "parent"];
const SHARED_RECORDS: [&str; 4] = ["owner", "restored", "seen", "claimant"];

/// What a client and a monitoring system have seen of a member that serves.
struct Served {
    is_right: bool,
    is_sound: bool,
}

/// Returns whether a cluster has reported a sound backup of wrong data before the copy was
/// complete. Only such a run puts the detection of late objects to the test.
pub(crate) async fn live(world: &mut World) -> bool {
    let mut record = Record::draw(world);
    let (mut copier, lost) = (Copier::new(world), world.wanted.clone());
    let (mut served, mut was_misled) = (None::<Served>, false);
    for _ in 0..world.random.random_range(1..=STEPS_DURING_COPY_MAX) {
        copier.copy_some(world);
        served = step(world, served.is_some(), &mut record).await;
        if let Some(served) = served.as_ref().filter(|it| it.is_sound && !was_misled) {
            was_misled = must_report(world, served, record.as_ref()).await;
        }
        if world.random.random() {
            world.tell("  stops");
            world.host().kill();
            lose_records(world);
        }
    }
    copier.finish(world);
    for count in 0..=world.random.random_range(0..=STEPS_AFTER_COPY_MAX) {
        // A member that was stopped has not seen the rest, so the next step must find it.
        served = match count == 0 && world.host().runs() {
            true => serve(world).await,
            false => step(world, served.is_some(), &mut record).await,
        };
        if let Some(served) = &served
            && must_report(world, served, record.as_ref()).await
        {
            assert!(world.host().settles_at(false).await, "false health");
        }
    }
    if world.random.random_ratio(1, 4) {
        repair(world, &lost).await;
    }
    was_misled
}

/// Whether the member lacks writes, or may lack those of production's standby.
async fn must_report(world: &mut World, served: &Served, record: Option<&Record>) -> bool {
    !served.is_right || record.is_some() && !standby::is_production(world).await
}

/// Deletes some records at the top, and in the timelines that have begun since the disaster.
fn lose_records(world: &mut World) {
    let mut new = world.timelines();
    new.retain(|id| !world.path("whole").join(id).exists());
    let of_timeline = |id| OWN_RECORDS.map(|stem| format!("{id}/{stem}"));
    let stems = new.iter().flat_map(of_timeline);
    let stems = Vec::from_iter(stems.chain(SHARED_RECORDS.map(str::to_owned)));
    let share = world.pick(&[0.0, 0.2, 0.5]);
    for stem in stems {
        if world.random.random_bool(share)
            && fs::remove_file(world.path(&format!("archive/{stem}.json"))).is_ok()
        {
            world.tell(format!("  {stem}.json is lost"));
        }
    }
}

/// `None` if the member then waits for an operator. Takes the `record` if the step accepts it.
async fn step(world: &mut World, has_data: bool, record: &mut Option<Record>) -> Option<Served> {
    let listed = world.timelines();
    // An operator who can see a part of production's timeline may give up the rest.
    let may_decide = !listed.contains(&world.timeline);
    let own = world.host().timeline().filter(|_| has_data && may_decide);
    let step = match world.pick(&STEPS) {
        Step::ForcedStart | Step::Restart if !has_data => Step::EmptyStart,
        Step::TakeOver if own.is_none() => Step::EmptyStart,
        Step::RestoreByName if listed.is_empty() || !may_decide => Step::Restore,
        step => step,
    };
    world.tell(format!("{step:?}"));
    // If quoinctl refuses a restore, a supervisor starts the empty member.
    match step {
        Step::EmptyStart => world.lose_volume(),
        Step::Restore => drop(world.replace("archive --take-over")),
        Step::RestoreAsGuest | Step::RestoreAndTakeOver => drop(world.replace("archive")),
        Step::RestoreByName => {
            let id = world.pick(&listed);
            world.replace(&format!("archive --take-over --timeline={id}"));
        }
        Step::ForcedStart => world.host().force(),
        Step::Restart => world.host().kill(),
        Step::OldVolume => world.mount_old_volume(),
        Step::TakeOver => drop(world.take_over(&own.unwrap())),
    }
    world.host().start(&[]);
    let mut served = serve(world).await?;
    let may_accept = matches!(
        step,
        Step::Restore | Step::RestoreAndTakeOver | Step::ForcedStart
    );
    if may_accept && standby::is_child_of_production(world).await {
        if record.take_if(|it| it.has_arrived(world)).is_some() {
            world.tell("  accepts the record");
        }
        if matches!(step, Step::RestoreAndTakeOver) {
            served = name_descendant(world).await?;
        }
    }
    Some(served)
}

/// The operator names the member's timeline, or that of a further restore.
async fn name_descendant(world: &mut World) -> Option<Served> {
    let mut own = world.host().timeline().unwrap();
    if world.random.random() && world.replace(&format!("archive --timeline={own}")) {
        world.host().start(&[]);
        serve(world).await?;
        world.host().wait_look().await;
        own = world.host().timeline().unwrap();
    }
    world.take_over(&own);
    world.host().start(&[]);
    serve(world).await
}

/// A client writes to the member, unless that waits for an operator.
async fn serve(world: &mut World) -> Option<Served> {
    let is_hasty = world.random.random_ratio(1, 5);
    let Some(mut keys) = world.host().keys_unless_waiting().await else {
        world.tell("  waits");
        return None;
    };
    let key = world.new_name("late");
    world.host().write(&key).await;
    let is_sound = !is_hasty && world.host().is_sound_at_first().await;
    let is_right = is_right(&keys, &world.wanted);
    let (own, all) = (world.host().timeline(), world.timelines().join(" "));
    world.tell(format!(
        "  right: {is_right}, sound: {is_sound}, {own:?} of {all}"
    ));
    if is_right && is_sound {
        keys.insert(key);
        world.wanted = keys;
    }
    Some(Served { is_right, is_sound })
}

/// The writes of a cluster that never was production may stay or go.
fn is_right(keys: &Keys, wanted: &Keys) -> bool {
    let mut others = keys.difference(wanted);
    keys.is_superset(wanted) && others.all(|it| it.starts_with("late"))
}

/// The operator names production's timeline, after which all is well again.
async fn repair(world: &mut World, lost: &Keys) {
    world.tell("the operator repairs");
    let arguments = format!("archive --take-over --timeline={}", world.timeline);
    assert!(world.replace(&arguments));
    world.host().start(&[]);
    assert!(is_right(&world.host().keys().await, lost));
    assert!(world.host().settles_at(true).await, "the repair has failed");
}
