//! Runs the chosen parts and writes the page.

use std::fs;

use clap::ValueEnum as _;

use super::{cpu, extract, idle, latency, report, testbed::Testbed};
use crate::{
    Error, Result,
    error::ensure,
    flags::{ArchiveFlags, ArchivePart},
    machine::Machine,
    progress::{note, print},
};

/// Measures the chosen parts and writes the page. A missed target is no error.
///
/// # Errors
/// A binary is missing or the page cannot be written. After the page is written, a part that
/// failed is an error too.
pub async fn run(flags: &ArchiveFlags) -> Result<()> {
    let testbed = Testbed::new(flags)?;
    let mut page = report::head(flags, &Machine::survey()?);
    let parts = match flags.only.as_slice() {
        [] => ArchivePart::value_variants(),
        chosen => chosen,
    };
    let mut failures = Vec::new();
    for part in parts {
        note(&format!("{part:?}: starting its clusters"));
        let rows = match part {
            ArchivePart::Cpu => cpu::measure(&testbed).await,
            ArchivePart::Latency => latency::measure(&testbed).await,
            ArchivePart::Extract => extract::measure(&testbed).await,
            ArchivePart::Idle => idle::measure(&testbed).await,
        };
        match rows {
            Ok(rows) => page.extend(rows),
            Err(error) => {
                page += &format!("| {part:?} | | | | **FAILED** |\n");
                failures.push(format!("{part:?}: {error}"));
            }
        }
    }
    print(&page);
    let path = flags.output.display();
    fs::write(&flags.output, page).map_err(Error::io(path.to_string()))?;
    note(&format!("wrote {path}"));
    ensure(failures.is_empty(), || failures.join("\n"))
}
