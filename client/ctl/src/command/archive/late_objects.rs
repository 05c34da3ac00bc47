//! Keeps an operator from accepting unawares what was copied back into a timeline's past after its
//! cluster had stopped.
//!
//! That cluster would have reported it. An operator who names no timeline does not accept the loss,
//! so the restored cluster must report it instead.

use quoin_archive::{Outlived, SeenRecords};
use quoin_offline::archive::{LateObjects, Latecomer};

/// Corrects what the operator is recorded to have accepted, and warns. `is_accepted` if the
/// operator has named the timeline `restored`.
pub(super) fn settle(
    late: Latecomer,
    restored: &str,
    is_accepted: bool,
    ends: &mut Outlived,
    seen: &mut SeenRecords,
) {
    let Latecomer { timeline, objects } = late;
    let objects = match objects {
        LateObjects::Writes { after, end } => {
            ends.insert(timeline.clone(), if is_accepted { end } else { after });
            format!("writes up to revision {}", end.revision)
        }
        LateObjects::StandbyRecord => {
            (seen.names).retain(|name| is_accepted || !name.starts_with(&timeline));
            "a record of a standby".to_owned()
        }
    };
    let effect = match is_accepted {
        true => {
            "With --timeline you have accepted that. If it is wrong, restore all members again."
        }
        false => {
            "The new cluster reports that until you run `quoinctl archive take-over`. To choose \
             now, restore all members again with --timeline."
        }
    };
    crate::complain(&format!(
        "Warning: timeline {timeline} has {objects}, which the cluster of timeline {restored} has \
         never seen. {effect}"
    ));
}
