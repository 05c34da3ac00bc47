//! What a comparison found, for readers: a page of tables, and plots.
//!
//! Every report begins with `facts` and is written by `output`. [`page`] puts the parts of
//! `compare` in order: `works`, `sweep`, `growth`, `starts`, `verdicts`. [`series`] has one work's
//! figures over the rounds, and `text` writes figures. `plot`, `sweep_plot` and `bars` draw with
//! `svg`. `costs` is a page of its own.

pub(crate) mod bars;
pub(crate) mod costs;
pub(crate) mod facts;
pub(crate) mod output;
pub mod page;
pub mod series;
pub(crate) mod table;
pub(crate) mod text;

mod axes;
pub(crate) mod figures;
mod growth;
mod headline;
mod plot;
mod plots;
mod starts;
mod svg;
mod sweep;
mod sweep_plot;
mod verdicts;
mod works;

pub use plots::plots;

/// Name of the page's file.
pub const PAGE: &str = "compare.md";

/// Name of the plot for the project's README.
const HEADLINE: &str = "headline.svg";

/// Name of the plot of latencies.
const LATENCIES: &str = "compare.svg";

/// Name of the plot of throughput and latency against offered load.
const SWEEP: &str = "load.svg";
