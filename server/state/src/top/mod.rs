//! Who loads a member: the hottest keys, prefixes, clients and users, in fixed memory.
//!
//! The router shows every call to the [`Recorder`], which samples them into one-second windows of
//! heavy-hitter sketches. A report adds up the last five windows.

mod recorder;
mod sketch;

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use recorder::measure_recording;
pub use recorder::{Caller, DEPTH_MAX, Pending, Recorder, WINDOW, prefix_of};
pub use sketch::{NAME_BYTES_MAX, Sketch, keep_highest};
