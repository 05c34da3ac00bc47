//! Runs the parts in order, and rewrites the page after each.

use std::{cell::RefCell, path::PathBuf};

use clap::{Args, value_parser};

use super::{api_server, member::Member, objects::Objects, reads, starts, updates};
use crate::progress::{note, print};
use crate::report::{facts::preamble, output::save, table::Table, text::with_commas};
use crate::{Result, compare::system::System, machine::Machine};

/// Makes values of 2 KiB.
const DATA_BYTES: usize = 1968;
const HISTORY_DATA_BYTES: usize = 176;

/// Flags of `aged`.
#[derive(Args, Clone, Debug)]
pub struct Flags {
    /// The etcd binary; without it, the one in PATH.
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// Run Quoin alone.
    #[arg(long, conflicts_with = "etcd")]
    no_etcd: bool,
    /// Leave out the encrypted member.
    #[arg(long)]
    no_encryption: bool,
    /// The Quoin binary; without it, built first if necessary.
    #[arg(long)]
    quoin: Option<PathBuf>,
    /// Also time the start of this kube-apiserver; needs curl and openssl.
    #[arg(long)]
    api_server: Option<PathBuf>,
    /// Number of keys, each with a value of 2 KiB.
    #[arg(long, default_value_t = 150_000, value_parser = value_parser!(u64).range(64..1 << 26))]
    keys: u64,
    /// Number of updates of random keys.
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u64).range(1..1 << 32))]
    updates: u64,
    /// Number of updates between two compactions.
    #[arg(long, default_value_t = 30_000, value_parser = value_parser!(u64).range(1..1 << 32))]
    compact_every: u64,
    /// How often each member's lists and gets are timed.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u64).range(1..=100))]
    read_turns: u64,
    /// Keys of a second store, with 100 revisions each; 0 leaves it out.
    #[arg(long, default_value_t = 15_000, value_parser = value_parser!(u64).range(..1 << 26))]
    history_keys: u64,
    /// File of the report.
    #[arg(long, default_value = "docs/benchmarks/aged.md")]
    output: PathBuf,
}

/// Measures and writes the page. A missed target is no error.
///
/// # Errors
/// A binary is missing, a call has failed, or the page cannot be written.
pub async fn run(flags: &Flags) -> Result<()> {
    let quoin = System::quoin(flags.quoin.clone())?;
    let etcd = (!flags.no_etcd)
        .then(|| System::etcd(flags.etcd.clone()))
        .transpose()?;
    let Flags {
        keys,
        updates,
        compact_every,
        read_turns,
        history_keys,
        output,
        ..
    } = flags;
    let title = format!("An aged store of {} keys", with_commas(*keys as f64));
    let measured = [&quoin].into_iter().chain(&etcd);
    let preamble = preamble(&title, "aged", &Machine::survey()?, measured, &[]);
    let encrypted = (!flags.no_encryption).then_some((&quoin, true));
    let (table, mut members) = (RefCell::new(Table::default()), Vec::new());
    let systems = [
        Some((&quoin, false)),
        encrypted,
        etcd.as_ref().zip(Some(false)),
    ];
    for (system, is_encrypted) in systems.into_iter().flatten() {
        let objects = Objects::new(*keys, DATA_BYTES);
        members.push(Member::start(system, is_encrypted, objects, &table).await?);
    }
    let write = || save(output, &format!("{preamble}{}", table.borrow()));
    updates::measure(&mut members, *updates, *compact_every).await?;
    write()?;
    reads::measure(&mut members, *read_turns).await?;
    write()?;
    start_each(members, flags).await?;
    write()?;
    for system in [&quoin]
        .into_iter()
        .chain(&etcd)
        .filter(|_| *history_keys > 0)
    {
        note(&format!("{}: writing a long history", system.name));
        let objects = Objects::new(*history_keys, HISTORY_DATA_BYTES);
        starts::long_history(&mut Member::start(system, false, objects, &table).await?).await?;
        write()?;
    }
    print(&table.borrow().to_string());
    Ok(())
}

async fn start_each(mut members: Vec<Member<'_>>, flags: &Flags) -> Result<()> {
    for member in members.iter_mut().filter(|it| !it.is_encrypted) {
        starts::cold(member).await?;
        member.rest().await?;
    }
    let Some(program) = &flags.api_server else {
        return Ok(());
    };
    // Each member ends after its turn, and leaves its memory to the next kube-apiserver.
    for mut member in members {
        member.warm()?;
        api_server::measure(&mut member, program).await?;
    }
    Ok(())
}
