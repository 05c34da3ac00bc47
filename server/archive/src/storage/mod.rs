//! The places that hold an archive, behind one blocking trait.

pub mod contract;
mod directory;
mod interface;
mod memory;
mod open;
#[cfg(feature = "s3")]
mod s3;
#[cfg(test)]
mod tests;
mod waiting;
mod watchdog;

pub use interface::{Storage, Upload};
pub use memory::Memory;
pub use open::{open, open_with};
pub use waiting::{Supervisor, print_retries, supervised};
