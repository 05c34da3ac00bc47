//! Runs the chosen parts and writes the page.

use clap::ValueEnum as _;

use super::{cut, follow, testbed::Testbed};
use crate::{
    Result,
    flags::{MoveFlags, MovePart},
    machine::Machine,
    progress::note,
    report::{facts::preamble, figures::Page},
};

/// Measures the chosen parts and writes the page. A missed target is no error.
///
/// # Errors
/// A binary is missing or the page cannot be written. After the page is written, a part that
/// failed is an error too.
pub async fn run(flags: &MoveFlags) -> Result<()> {
    let testbed = Testbed::new(flags)?;
    let (machine, systems) = (Machine::survey()?, [&testbed.quoin, &testbed.etcd]);
    let top = preamble("Online migration", "migration", &machine, systems, &[]);
    let mut page = Page::new(top);
    let parts = match flags.only.as_slice() {
        [] => MovePart::value_variants(),
        chosen => chosen,
    };
    for part in parts {
        note(&format!("{part:?}: starting its clusters"));
        let mut rows = Vec::new();
        let ended = match part {
            MovePart::Follow => follow::measure(&testbed, &mut rows).await,
            MovePart::Cut => cut::measure(&testbed, &mut rows).await,
        };
        page.add(part, Ok(rows));
        page.add(part, ended.map(|()| Vec::new()));
    }
    page.write(&flags.output)
}
