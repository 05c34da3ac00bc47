//! quoinctl on a continuous backup: restores, the time machine, and the manual's drill.

mod drill;
mod fixture;
mod past;
mod restore;
