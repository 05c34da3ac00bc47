//! The storage engines side by side, and a table of that.

use std::{fmt::Write, fs, path::PathBuf, process::ExitCode, time::Duration};

use clap::Args;
use quoin_tests::{
    Error, KEPT_FOLDER,
    engines::{self, Full, Kills, Soak},
    record::{Figures, RecordTo, Verb},
};

use crate::{
    power_loss::{Engine, PowerLoss, Totals},
    simulate::Fallible,
};

/// How much of everything, for each engine.
#[derive(Debug, Args)]
pub(crate) struct Engines {
    /// Minutes of soak.
    #[arg(long, default_value_t = 15)]
    minutes: u64,
    /// Images after a loss of power.
    #[arg(long, default_value_t = 2000)]
    images: u64,
    /// Times that the disk is full.
    #[arg(long, default_value_t = 20)]
    full: u64,
    /// Times that the member is killed.
    #[arg(long, default_value_t = 100)]
    kills: u64,
    /// Seed of all of it.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Writes the table there.
    #[arg(long)]
    page: Option<PathBuf>,
    /// Folder for images with violations.
    #[arg(long, default_value = KEPT_FOLDER)]
    output: PathBuf,
    #[command(flatten)]
    record: RecordTo,
}

/// What one engine came to.
#[derive(Debug, Default)]
struct Column {
    soak: Soak,
    images: Totals,
    full: Full,
    kills: Kills,
}

impl Engines {
    /// Runs all of it; violations are an exit status.
    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    pub(crate) fn run(&self) -> Fallible<ExitCode> {
        let entry = self.record.begin(Verb::Engines, "quoin")?;
        let columns = [self.column(Engine::Sled)?, self.column(Engine::Redb)?];
        let table = table(&columns)?;
        println!("{table}");
        if let Some(path) = &self.page {
            let text = format!("{HEAD}{}\n\n{table}", self.command());
            fs::write(path, text).map_err(Error::io(path.display().to_string()))?;
        }
        let mut figures = Figures::default();
        for (column, name) in columns.iter().zip(["sled", "redb"]) {
            let mut count = |what: &str, count: u64| {
                figures.by_name.insert(format!("{name}: {what}"), count);
            };
            count("soak puts", column.soak.puts_count);
            count("images", column.images.images_count);
            count("full disks", column.full.rounds_count);
            count("kills", column.kills.rounds_count);
            count("violations", column.violations().count() as u64);
            figures.violations += column.violations().count() as u64;
            figures.images += column.images.images_count;
        }
        let is_violated = figures.violations > 0;
        for violation in columns.iter().flat_map(Column::violations) {
            println!("{violation}");
        }
        entry.append(figures)?;
        Ok(ExitCode::from(u8::from(is_violated)))
    }

    #[expect(clippy::print_stdout, reason = "a command prints its progress")]
    fn column(&self, engine: Engine) -> Fallible<Column> {
        let runtime = tokio::runtime::Runtime::new()?;
        let name = engine.name();
        println!("{name}: {} full disks", self.full);
        let full = runtime.block_on(engines::full(name, self.full, self.from))?;
        println!("{name}: {} kills", self.kills);
        let kills = runtime.block_on(engines::kills(name, self.kills, self.from))?;
        let images = PowerLoss::plain(self.images, self.from, self.output.clone());
        let images = images.of_engine(engine)?;
        println!("{name}: {} minutes of soak", self.minutes);
        let length = Duration::from_secs(60 * self.minutes);
        let soak = runtime.block_on(engines::soak(name, length, self.from))?;
        Ok(Column {
            soak,
            images,
            full,
            kills,
        })
    }

    fn command(&self) -> String {
        let build = match cfg!(debug_assertions) {
            true => " --profile faults",
            false => " --release",
        };
        format!(
            "    cargo run{build} --bin faults -- engines --minutes {} --images {} \
             --full {} --kills {} --from {}",
            self.minutes, self.images, self.full, self.kills, self.from
        )
    }
}

impl Column {
    fn violations(&self) -> impl Iterator<Item = &String> {
        let found = [
            &self.soak.violations,
            &self.images.violations,
            &self.full.violations,
            &self.kills.violations,
        ];
        found.into_iter().flatten()
    }
}

/// A row of the table, and where its figure comes from.
type Row = (&'static str, fn(&Column) -> String);

const ROWS: [Row; 19] = [
    ("soak: seconds", |it| it.soak.took.as_secs().to_string()),
    ("puts", |it| it.soak.puts_count.to_string()),
    ("bytes of values put, MB", |it| {
        megabytes(it.soak.written_bytes)
    }),
    ("compactions", |it| it.soak.compactions_count.to_string()),
    ("moves to new files", |it| it.soak.moves_count.to_string()),
    ("resident memory, most, MB", |it| {
        megabytes(it.soak.resident_bytes_max)
    }),
    ("resident memory at the end, MB", |it| {
        megabytes(it.soak.resident_bytes)
    }),
    ("files, most, MB", |it| megabytes(it.soak.files_bytes_max)),
    ("files at the end, MB", |it| megabytes(it.soak.files_bytes)),
    ("data in use at the end, MB", |it| {
        megabytes(it.soak.in_use_bytes)
    }),
    ("seconds until they were below twice the data", |it| {
        it.soak.settled_after.as_secs().to_string()
    }),
    ("reads, most of them cold", |it| {
        it.soak.reads_count.to_string()
    }),
    ("slowest read, ms", |it| {
        it.soak.read_max.as_millis().to_string()
    }),
    ("slowest put, ms", |it| {
        it.soak.put_max.as_millis().to_string()
    }),
    ("images after a loss of power", |it| {
        it.images.images_count.to_string()
    }),
    ("full disks, each survived", |it| {
        it.full.rounds_count.to_string()
    }),
    ("longest time to end on a full disk, ms", |it| {
        it.full.ended_after_max.as_millis().to_string()
    }),
    ("kills at any call", |it| it.kills.rounds_count.to_string()),
    ("violations", |it| it.violations().count().to_string()),
];

fn table(columns: &[Column]) -> Result<String, std::fmt::Error> {
    let mut table = String::from("| | sled | redb |\n|---|---:|---:|\n");
    for (name, figure) in ROWS {
        write!(table, "| {name} |")?;
        for column in columns {
            write!(table, " {} |", figure(column))?;
        }
        table.push('\n');
    }
    Ok(table)
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1}", bytes as f64 / 1e6)
}

/// The head of the page.
const HEAD: &str = "\
# Storage engines

redb is the default for new data directories; `--backend-engine=sled` selects the other engine. A
directory keeps the engine that it was made with.
[Decision 1](decisions/0001-sled-rules.md) has the reasons.

`faults engines` generates this page. It puts one member on each engine through minutes of writes
and compactions, disk images after a power loss, full disks, and kills after any call on its files
([TESTING.md](TESTING.md#loss-of-power)). Times depend on the machine and its other load.

";
