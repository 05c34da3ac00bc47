//! The life of an archive before the disaster. The operator does as the manual says, so production
//! must have its keys and report a sound backup after every event.

use std::fs;

use quoin_tests::wait;
use rand::RngExt;

use crate::{copier, host::Keys, world::World};

const EVENTS_MAX: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Event {
    Loss,
    ForcedStart,
    Restore,
    RestoreOfPoint,
    RestoreOfFormerOwner,
    RestoreOfFile,
    Recovery,
    /// A copy runs beside production for a while.
    Drill,
    /// The operator names a drill's timeline, and then production's again.
    MistakenOwner,
    /// A copy runs beside production, and then replaces it.
    Move,
    /// The operator names the owner.
    Confirmation,
    DeletedFolder,
    LostOwnerRecord,
}

const EVENTS: [Event; 14] = {
    use Event::*;
    [
        Loss,
        Loss,
        ForcedStart,
        Restore,
        RestoreOfPoint,
        RestoreOfFormerOwner,
        RestoreOfFile,
        Recovery,
        Drill,
        MistakenOwner,
        Move,
        Confirmation,
        DeletedFolder,
        LostOwnerRecord,
    ]
};

/// The timelines that have been production, with their last keys.
type Formers = Vec<(String, Keys)>;

/// Ends with the loss of the cluster. Its archive is then in `whole`, and an earlier state of that
/// in `mirror`.
pub(crate) async fn live(world: &mut World) {
    let events_count = world.random.random_range(1..=EVENTS_MAX);
    let mirrored_at = world.random.random_range(0..=events_count);
    let mut formers = Formers::new();
    world.host().start(&[]);
    world.timeline = new_timeline(world, &[]).await;
    for count in 0..=events_count {
        if count > 0 {
            let event = world.pick(&EVENTS);
            world.tell(format!("{event:?}"));
            let (timeline, keys) = (world.timeline.clone(), world.wanted.clone());
            formers.retain(|it| it.0 != timeline);
            formers.push((timeline, keys));
            suffer(world, event, &mut formers).await;
        }
        assert_eq!(world.host().keys().await, world.wanted);
        write(world).await;
        assert!(world.host().settles_at(true).await, "a needless alarm");
        if count == mirrored_at {
            world.tell("a mirror is made");
            copier::copy_all(&world.path("archive"), &world.path("mirror"));
        }
        write(world).await;
    }
    world.lose_volume();
    fs::rename(world.path("archive"), world.path("whole")).unwrap();
}

async fn suffer(world: &mut World, event: Event, formers: &mut Formers) {
    let (before, own) = (world.timelines(), world.timeline.clone());
    match event {
        Event::Loss => world.lose_volume(),
        Event::ForcedStart => world.host().force(),
        Event::Restore => restore(world, "archive --take-over"),
        Event::RestoreOfPoint => {
            let revision = write(world).await;
            let mistake = world.new_name("mistake");
            world.host().write(&mistake).await;
            let keys = &mut formers.last_mut().unwrap().1;
            keys.extend(world.wanted.iter().cloned().chain([mistake]));
            restore(world, &format!("archive --take-over --to={revision}"));
        }
        Event::RestoreOfFormerOwner => {
            let (id, keys) = world.pick(formers);
            world.wanted = keys;
            restore(world, &format!("archive --take-over --timeline={id}"));
        }
        Event::RestoreOfFile => {
            let file = world.new_name("backup");
            assert!(world.quoinctl(&format!("archive extract archive {file}")));
            restore(world, &file);
        }
        Event::Recovery => world.recover(),
        Event::Drill | Event::MistakenOwner | Event::Move => return copy(world, event).await,
        Event::Confirmation => return confirm(world),
        Event::DeletedFolder => {
            if let Some(id) = before.iter().find(|it| **it != own) {
                world.tell(format!("  {id}"));
                fs::remove_dir_all(world.path("archive").join(id)).unwrap();
                formers.retain(|it| it.0 != *id);
            }
            return;
        }
        Event::LostOwnerRecord => {
            world.host().kill();
            fs::remove_file(world.path("archive/owner.json")).unwrap();
            world.host().start(&[]);
            // The other records prove no owner if two timelines have seen each other.
            if before.len() > 1 && !world.host().wait_look().await {
                confirm(world);
            }
            return;
        }
    }
    world.host().start(&[]);
    world.timeline = new_timeline(world, &before).await;
    if matches!(event, Event::RestoreOfFile | Event::Recovery) {
        confirm(world);
    }
}

fn restore(world: &mut World, arguments: &str) {
    assert!(world.replace(arguments));
}

fn confirm(world: &mut World) {
    name(world, &world.timeline.clone());
}

/// The command asks to be repeated if a leader has written the owner at the same moment.
fn name(world: &mut World, id: &str) {
    assert!((0..3).any(|_| world.take_over(id)));
}

/// Other hosts run a restore of the archive beside production.
async fn copy(world: &mut World, event: Event) {
    let before = world.timelines();
    world.go_elsewhere();
    assert!(world.restore("archive"));
    world.host().start(&[]);
    let id = new_timeline(world, &before).await;
    if matches!(event, Event::Move) {
        world.timeline = id;
        let runs_on = world.random.random();
        if runs_on {
            confirm(world);
        }
        world.go_back();
        assert!(!runs_on || world.host().settles_at(false).await);
        world.lose_volume();
        world.go_back();
        return confirm(world);
    }
    let key = world.new_name("mistake");
    world.host().write(&key).await;
    let is_named = matches!(event, Event::MistakenOwner);
    if is_named {
        name(world, &id);
    }
    world.host().kill();
    world.go_back();
    if is_named {
        confirm(world);
    }
}

async fn write(world: &mut World) -> i64 {
    let key = world.new_name("production");
    world.wanted.insert(key.clone());
    world.host().write(&key).await
}

/// The id of the timeline that the member begins, once that has a base.
async fn new_timeline(world: &mut World, before: &[String]) -> String {
    let has_base =
        |id: &String| !copier::names(&world.path(&format!("archive/{id}/base"))).is_empty();
    let begun = wait::until("a new timeline", wait::DEADLINE, async || {
        let mut new = world.timelines().into_iter();
        new.find(|it| !before.contains(it) && has_base(it))
            .ok_or("none")
    });
    let id = begun.await.unwrap();
    world.tell(format!("  begins {id}"));
    id
}
