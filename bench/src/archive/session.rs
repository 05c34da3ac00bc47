//! Runs the chosen parts and writes the page.

use clap::ValueEnum as _;

use super::{cpu, extract, idle, latency, testbed::Testbed};
use crate::{
    Result,
    flags::{ArchiveFlags, ArchivePart},
    machine::Machine,
    progress::note,
    report::{facts::preamble, figures::Page},
};

/// Measures the chosen parts and writes the page. A missed target is no error.
///
/// # Errors
/// A binary is missing or the page cannot be written. After the page is written, a part that
/// failed is an error too.
pub async fn run(flags: &ArchiveFlags) -> Result<()> {
    let testbed = Testbed::new(flags)?;
    let url = flags.url.as_ref().map(ToString::to_string);
    let storage = url.as_deref().unwrap_or("a directory on the members' disk");
    let fact = ("archive", storage);
    let (machine, systems) = (Machine::survey()?, [&testbed.system]);
    let top = preamble("Continuous backup", "archive", &machine, systems, &[fact]);
    let mut page = Page::new(top);
    let parts = match flags.only.as_slice() {
        [] => ArchivePart::value_variants(),
        chosen => chosen,
    };
    for part in parts {
        note(&format!("{part:?}: starting its clusters"));
        let rows = match part {
            ArchivePart::Cpu => cpu::measure(&testbed).await,
            ArchivePart::Latency => latency::measure(&testbed).await,
            ArchivePart::Extract => extract::measure(&testbed).await,
            ArchivePart::Idle => idle::measure(&testbed).await,
        };
        page.add(part, rows);
    }
    page.write(&flags.output)
}
