//! The record: docs/faults.md, made from the lines that long runs left.

use std::{env::current_dir, fs, path::PathBuf, process::ExitCode};

use clap::Args;
use quoin_faults::record::{self, FOLDER, PAGE};
use quoin_tests::Error;

use crate::simulate::Fallible;

/// Where to read and write.
#[derive(Debug, Args)]
pub(crate) struct Record {
    /// The folder with the lines.
    #[arg(long, default_value = FOLDER)]
    folder: PathBuf,
    /// The page.
    #[arg(long, default_value = PAGE)]
    output: PathBuf,
    /// Writes nothing; a page that is not what the lines give is an exit status.
    #[arg(long)]
    check: bool,
}

impl Record {
    /// Makes the page.
    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    pub(crate) fn run(&self) -> Fallible<ExitCode> {
        if !self.folder.is_dir() {
            let here = current_dir().unwrap_or_default();
            return Err(format!(
                "there is no {} below {}: run this at the root of a clone, or name the folder with \
                 --folder",
                self.folder.display(),
                here.display()
            )
            .into());
        }
        let record = record::Record::read(&self.folder)?;
        let page = record::page(&record);
        let output = self.output.display();
        if self.check {
            let is_same = fs::read_to_string(&self.output).is_ok_and(|found| found == page);
            if !is_same {
                println!("{output} is not what the lines give: run `faults record`");
            }
            return Ok(ExitCode::from(u8::from(!is_same)));
        }
        fs::write(&self.output, page).map_err(Error::io(output.to_string()))?;
        println!(
            "{output}: {} runs, {} bugs",
            record.runs.len(),
            record.bugs.len()
        );
        Ok(ExitCode::SUCCESS)
    }
}
