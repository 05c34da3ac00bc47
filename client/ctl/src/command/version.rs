//! version

use crate::failure::Failure;
use crate::verbs::VERSION;

pub(super) fn run() -> Result<(), Failure> {
    crate::output::write(format!("quoinctl {VERSION}\n").as_bytes())
}
