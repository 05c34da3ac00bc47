//! Production had a standby, which may have taken writes since. Only a record says so.

use std::sync::Arc;

use quoin_archive::{Storage, Timeline, storage};
use rand::RngExt;

use crate::world::World;

/// A record in production's timeline that no operator has accepted.
pub(crate) struct Record(&'static str);

impl Record {
    /// Replaces the record of the last aftermath in `whole`; two times in three by none.
    pub(crate) fn draw(world: &mut World) -> Option<Self> {
        let production = open(world, "whole", &world.timeline);
        for name in ["standby", "paired", "superseded"] {
            let path = world.path(&format!("whole/{}/{name}.json", world.timeline));
            let _ = std::fs::remove_file(path);
        }
        let (name, written) = match world.random.random_range(0..6) {
            0 => ("standby", production.write_standby()),
            1 => ("superseded", production.write_superseded(1)),
            _ => return None,
        };
        written.unwrap();
        world.tell(format!("production has {name}.json"));
        Some(Self(name))
    }

    pub(crate) fn has_arrived(&self, world: &World) -> bool {
        let name = format!("archive/{}/{}.json", world.timeline, self.0);
        world.path(&name).exists()
    }
}

/// Whether the member writes production's timeline.
pub(crate) async fn is_production(world: &mut World) -> bool {
    own_timeline(world).await.id() == world.timeline
}

/// Whether the member was restored or forced from production's timeline.
pub(crate) async fn is_child_of_production(world: &mut World) -> bool {
    let parent = own_timeline(world).await.made_from().unwrap();
    parent.is_some_and(|it| it.timeline == world.timeline)
}

async fn own_timeline(world: &mut World) -> Timeline {
    world.host().wait_look().await;
    let id = world.host().timeline().unwrap();
    open(world, "archive", &id)
}

fn open(world: &World, archive: &str, id: &str) -> Timeline {
    let url = format!("file://{}", world.path(archive).display());
    let storage: Arc<dyn Storage> = storage::open(&url.parse().unwrap()).unwrap();
    Timeline::new(storage, id)
}
