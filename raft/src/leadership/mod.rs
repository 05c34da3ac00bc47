//! Background tasks that detect failures, and keep, take or give up leadership.
//!
//! openraft's timers are off. `heartbeats` keeps contact without waiting for a disk, and `election`
//! campaigns: at once if the leader's connection closes and the next dial fails. Every campaign
//! begins with a pre-vote (`requests/votes`), and no guarantee rests on a clock. A leader makes way
//! if requests do not get through it but would through another member (`progress`), or for a
//! higher `priority`. `service/handlers/topology` serves the measurements. Writes that were on
//! their way to the old leader fail when the new one commits (`proposal/lost`). `lease/timers`
//! starts inherited deadlines lazily, and checkpoints leases after a short term.

pub(crate) mod announce;
mod delays;
pub(crate) mod election;
pub(crate) mod heartbeats;
mod large_probes;
pub(crate) mod priority;
pub(crate) mod probes;
pub(crate) mod progress;
pub(crate) mod rivals;
