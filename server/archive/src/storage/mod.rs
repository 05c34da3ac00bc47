//! The places that hold an archive, behind one blocking trait.

mod directory;
mod interface;
mod memory;
mod open;
mod watchdog;

pub use interface::{Storage, Upload};
pub use memory::Memory;
pub use open::open;
