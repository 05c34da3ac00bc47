//! Runs the chosen parts on one system after the other, and rewrites the page after each.

use std::{
    env,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::ValueEnum;

use super::{compaction, serial, snapshot, starts, testbed::Testbed};
use crate::{
    Error, Result,
    compare::system::System,
    error::ensure,
    flags::{LargeFlags, LargePart},
    machine::Machine,
    progress::{note, print},
    report::table::{Figure, Table, Target},
    report::{facts::preamble, output, text::with_commas},
    usage,
};

/// Disk for one key in a state or a snapshot of Quoin.
const QUOIN_KEY_BYTES: u64 = 2500;
/// The same for etcd, whose pages of 4 KiB hold one such value each, with a share of its log.
const ETCD_KEY_BYTES: u64 = 4700;
/// Disk for logs and updates, for each of `--seconds`.
const SECOND_BYTES: u64 = 200_000_000;

struct Session<'a> {
    flags: &'a LargeFlags,
    /// In the order in which they run.
    parts: Vec<LargePart>,
    etcdctl: Option<PathBuf>,
    preamble: String,
    failures: Vec<String>,
}

/// Measures the chosen parts and writes the page. A missed target is no error.
///
/// # Errors
/// A binary is missing, the disk is too small, or the page cannot be written. After the page is
/// written, a part that failed is an error too.
pub async fn run(flags: &LargeFlags) -> Result<()> {
    let quoin = System::quoin(flags.quoin.clone())?;
    let etcd = (!flags.no_etcd).then(|| System::etcd(flags.etcd.clone()));
    let etcd = etcd.transpose()?;
    let mut parts = LargePart::value_variants().to_vec();
    parts.retain(|part| flags.only.is_empty() || flags.only.contains(part));
    let beside_etcd = etcd
        .as_ref()
        .map(|etcd| etcd.binary.with_file_name("etcdctl"));
    let title = format!("A large store of {} keys", with_commas(flags.keys as f64));
    let systems = [&quoin].into_iter().chain(&etcd);
    let fact = (
        "thread mode of the rows on CPU per put",
        &*format!("`{}`", serial::THREADS_FLAG),
    );
    let mut session = Session {
        flags,
        parts,
        etcdctl: flags.etcdctl.clone().or(beside_etcd),
        preamble: preamble(&title, "large", &Machine::survey()?, systems, &[fact]),
        failures: Vec::new(),
    };
    session.check_disk(&env::temp_dir())?;
    let mut table = Table::default();
    session.write(&table)?;
    for system in [quoin].iter().chain(&etcd) {
        session.measure(system, &mut table).await?;
    }
    print(&table.to_string());
    note(&format!("wrote {}", flags.output.display()));
    ensure(session.failures.is_empty(), || session.failures.join("\n"))
}

impl Session<'_> {
    async fn measure(&mut self, system: &System, table: &mut Table) -> Result<()> {
        note(&format!("{}: Load", system.name));
        usage::flush(&env::temp_dir())?;
        let error = match Testbed::load(self.flags, system, table).await {
            Ok(testbed) => return self.measure_parts(testbed).await,
            Err(error) => error,
        };
        self.note_failure(system, "Load", &error, table);
        self.write(table)
    }

    async fn measure_parts(&mut self, mut testbed: Testbed<'_>) -> Result<()> {
        // More than the timed steps of any part; it ends a call that hangs between them.
        let limit = Duration::from_secs(6 * (self.flags.limit + self.flags.seconds));
        for part in self.parts.clone() {
            if testbed.system.is_etcd() && matches!(part, LargePart::Quoinctl | LargePart::Serial) {
                continue;
            }
            note(&format!("{}: {part:?}", testbed.system.name));
            let ended = tokio::time::timeout(limit, self.measure_part(part, &mut testbed)).await;
            let hung = |_| Err(Error::Check(format!("not done in {limit:?}")));
            if let Err(error) = ended.unwrap_or_else(hung) {
                self.note_failure(testbed.system, &format!("{part:?}"), &error, testbed.table);
            }
            self.write(testbed.table)?;
        }
        Ok(())
    }

    fn note_failure(&mut self, system: &System, part: &str, error: &Error, table: &mut Table) {
        table.record(system, part, Target::None, Figure::Failed);
        note(&error.to_string());
        self.failures
            .push(format!("{}: {part}: {error}", system.name));
    }

    async fn measure_part(&self, part: LargePart, testbed: &mut Testbed<'_>) -> Result<()> {
        starts::ensure_serving(testbed).await?;
        usage::flush(&env::temp_dir())?;
        match (part, &self.etcdctl) {
            (LargePart::Memory, _) => testbed.record_memory("the load").await,
            (LargePart::Restart, _) => starts::restart(testbed).await,
            (LargePart::Join, _) => starts::join(testbed).await,
            (LargePart::Quoinctl, _) => snapshot::with_quoinctl(testbed).await,
            (LargePart::Etcdctl, Some(etcdctl)) => snapshot::with_etcdctl(testbed, etcdctl).await,
            (LargePart::Etcdctl, None) => {
                note("    skipped, because --etcdctl is not given");
                Ok(())
            }
            (LargePart::Compaction, _) => compaction::measure(testbed).await,
            (LargePart::Serial, _) => serial::measure(testbed).await,
        }
    }

    /// Refuses a run whose largest part does not fit below `folder`.
    fn check_disk(&self, folder: &Path) -> Result<()> {
        let state_bytes = match self.flags.no_etcd {
            true => QUOIN_KEY_BYTES,
            false => ETCD_KEY_BYTES,
        };
        let key_bytes = self.parts.iter().map(|part| match part {
            LargePart::Quoinctl => 3 * QUOIN_KEY_BYTES,
            LargePart::Join | LargePart::Etcdctl => 2 * state_bytes,
            _ => state_bytes,
        });
        let key_bytes = key_bytes.max().unwrap_or(state_bytes);
        let needed = self.flags.keys * key_bytes + self.flags.seconds * SECOND_BYTES;
        let name = folder.display().to_string();
        let volume = rustix::fs::statvfs(folder).map_err(|error| Error::io(&name)(error.into()))?;
        let free = volume.f_bavail.saturating_mul(volume.f_frsize);
        ensure(needed <= free, || {
            let [needed, free] = [needed, free].map(|bytes| bytes as f64 / 1e9);
            format!(
                "the run needs {needed:.1} GB, and {name} has {free:.1} GB free; set TMPDIR, \
                 or run less with --keys, --only or --no-etcd"
            )
        })
    }

    fn write(&self, table: &Table) -> Result<()> {
        output::save(&self.flags.output, &format!("{}{table}", self.preamble))
    }
}
