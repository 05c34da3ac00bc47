//! Background tasks that detect failures, and keep, take or give up leadership.
//!
//! openraft's timers are off. `heartbeats` keeps contact without waiting for a disk, and `election`
//! campaigns: at once if the leader's connection closes and the next dial fails. Every campaign
//! begins with a pre-vote (`requests/votes`), and no guarantee rests on a clock. A leader makes way
//! if its disk hangs (`disk_watch`), if it cannot commit while others could (`stall`), or for a
//! higher `priority`. `service/handlers/topology` serves the measurements. Writes that were on
//! their way to the old leader fail when the new one commits (`proposal/lost`). `lease/timers`
//! starts inherited deadlines lazily, and checkpoints leases after a short term.

pub(crate) mod announce;
pub(crate) mod disk_watch;
pub(crate) mod election;
pub(crate) mod heartbeats;
mod large_probes;
pub(crate) mod priority;
pub(crate) mod probes;
pub(crate) mod rivals;
pub(crate) mod stall;
