//! version

use crate::failure::Failure;

/// What follows the program's name in `version` and `--version`.
pub(crate) const VERSION: &str =
    concat!("version: ", env!("CARGO_PKG_VERSION"), "\nAPI version: 3.7");

pub(super) fn run() -> Result<(), Failure> {
    crate::output::write(format!("quoinctl {VERSION}\n").as_bytes())
}
