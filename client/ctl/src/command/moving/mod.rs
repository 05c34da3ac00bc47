//! move: the status and the verbs of a live move or a standby. The cluster's leader does the work.

mod act;
mod hashes;
mod members;
mod report;
mod status;

use quoin_client::proto::quoinapipb::move_request::Verb;

use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let (name, below) = match (&flags.texts()[..], flags.0.subcommand()) {
        ([], Some((name, below))) => (name, Flags(below)),
        _ => {
            let text = "move expects status, rehearse, cut, abort, back, finish or promote";
            return Err(Failure::new(STATUS_ERROR, text));
        }
    };
    // Otherwise `--force false` would force.
    if !below.arguments().is_empty() {
        return Err(Failure::arguments(format!(
            "move {name} takes no arguments"
        )));
    }
    match Verb::from_str_name(&name.to_uppercase()) {
        Some(verb) => act::run(verb, below).await,
        None => status::run(below).await,
    }
}
