//! Printing replies.
//!
//! A [`Reply`] is what a command got; a [`Printer`] turns it into the bytes of
//! one output format. Printers write to a buffer and do nothing else, so every
//! format is tested on given replies. The formats are etcdctl's to the byte,
//! because scripts read them. Source: observed, etcdctl 3.7.

mod fields;
mod json;
mod protobuf;
mod quote;
mod reply;
mod simple;
mod survivors;
mod table;

#[cfg(test)]
mod tests;

use std::io::{ErrorKind, Write};

use quoin_offline::Plan;

use crate::failure::{Failure, STATUS_ERROR, STATUS_FEATURE, STATUS_PIPE};

pub(crate) use crate::unit::{duration, size};
pub(crate) use quote::{plain, quote, unquote_prefix};
pub(crate) use reply::{Health, Reply, WatchReply};

/// Every cell of a drawn table is as wide as the widest of its column.
const CELL_LETTERS_MAX: usize = 120;

/// Value of `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Fields,
    Json,
    Protobuf,
    Simple,
    Table,
}

/// How to print.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Printer {
    pub(crate) format: Format,
    /// Byte strings (simple) and ids (others) in hexadecimal.
    pub(crate) hex: bool,
    /// Without keys, in simple output.
    pub(crate) value_only: bool,
}

impl Printer {
    /// Prints to stdout.
    pub(crate) fn print(self, reply: &Reply) -> Result<(), Failure> {
        write(&self.render(reply)?)
    }

    /// The bytes to print.
    pub(crate) fn render(self, reply: &Reply) -> Result<Vec<u8>, Failure> {
        let rendered = match self.format {
            Format::Simple => Some(simple::render(self, reply)),
            Format::Json => Some(json::render(self.hex, reply)),
            Format::Fields => fields::render(self.hex, reply),
            Format::Protobuf => protobuf::render(reply),
            Format::Table => table::render(reply),
        };
        rendered.ok_or_else(|| self.unsupported())
    }

    /// Prints what survived of a cluster.
    pub(crate) fn print_plan(self, plan: &Plan) -> Result<(), Failure> {
        let rendered = match self.format {
            Format::Simple | Format::Table => survivors::render_table(plan),
            Format::Json => survivors::render_json(plan),
            Format::Fields | Format::Protobuf => return Err(self.unsupported()),
        };
        write(rendered.as_bytes())
    }

    /// Whether to print JSON, for a verb whose only other output is text.
    pub(crate) fn is_json(self) -> Result<bool, Failure> {
        match self.format {
            Format::Simple | Format::Table => Ok(false),
            Format::Json => Ok(true),
            Format::Fields | Format::Protobuf => Err(self.unsupported()),
        }
    }

    /// Rows with lines around them for `--write-out=table`, else aligned.
    pub(crate) fn rows(self, header: &[&str], rows: &[Vec<String>]) -> String {
        if self.format != Format::Table {
            return table::align(header, rows);
        }
        let cut = |cell: &String| match cell.char_indices().nth(CELL_LETTERS_MAX) {
            Some((end, _)) => format!("{}...", &cell[..end]),
            None => cell.clone(),
        };
        let rows: Vec<_> = rows
            .iter()
            .map(|row| row.iter().map(cut).collect())
            .collect();
        table::draw(header, &rows)
    }

    fn unsupported(self) -> Failure {
        let name = match self.format {
            Format::Fields => "fields",
            Format::Protobuf => "protobuf",
            _ => "table",
        };
        let text = format!("{name} not supported as output format");
        Failure::new(STATUS_FEATURE, text)
    }
}

/// Writes to stdout.
pub(crate) fn write(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    let written = crate::progress::without_bar(|| out.write_all(bytes).and_then(|()| out.flush()));
    written.map_err(|error| unwritten(&error))
}

/// A pair with the fields of `get --write-out=json`.
pub(crate) fn pair_json(pair: &quoin_client::KeyValue) -> serde_json::Value {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    serde_json::json!({
        "key": STANDARD.encode(&pair.key),
        "create_revision": pair.create_revision,
        "mod_revision": pair.mod_revision,
        "version": pair.version,
        "value": STANDARD.encode(&pair.value),
        "lease": pair.lease,
    })
}

/// Writes one line of JSON to stdout.
pub(crate) fn write_json(value: &serde_json::Value) -> Result<(), Failure> {
    write(format!("{value}\n").as_bytes())
}

/// `head` and its like end early, which is nothing to complain about.
fn unwritten(error: &std::io::Error) -> Failure {
    match error.kind() {
        ErrorKind::BrokenPipe => Failure::new(STATUS_PIPE, ""),
        _ => Failure::new(STATUS_ERROR, format!("write to stdout: {error}")),
    }
}
