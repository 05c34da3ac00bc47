//! The places that hold an archive, behind one blocking trait.

mod interface;
mod memory;
mod open;

pub use interface::{Storage, Upload};
pub use memory::Memory;
pub use open::open;
