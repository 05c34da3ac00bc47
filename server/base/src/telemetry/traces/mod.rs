//! Distributed traces: a span for each sampled call, and one below it for each stage.
//!
//! The stages are timed anyway, for metrics and slow calls, so their spans are made from those
//! times when the call has ended. Nothing on the way through Raft knows of traces.

#[cfg(feature = "otlp")]
mod otlp;

use std::time::Duration;

#[cfg(feature = "otlp")]
pub use otlp::{CallSpan, Tracer};

/// A part of a call's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stage {
    /// The name of its span.
    pub name: &'static str,
    /// Its start, counted from that of the first stage.
    pub offset: Duration,
    /// How long it took.
    pub length: Duration,
    /// It is a part of the last stage before it that is none.
    pub is_part: bool,
}

/// Without the feature `otlp` the configuration refuses tracing, so no tracer exists.
#[cfg(not(feature = "otlp"))]
#[derive(Debug)]
pub enum Tracer {}

/// Without a tracer no span exists either.
#[cfg(not(feature = "otlp"))]
pub type CallSpan = Tracer;

#[cfg(not(feature = "otlp"))]
#[expect(missing_docs, reason = "as in `otlp`")]
impl Tracer {
    pub fn open(_: &crate::config::TracesConfig) -> Result<Self, String> {
        Err("this build exports no traces".to_owned())
    }

    pub fn begin(&self, _: &'static str, _: Option<&str>) -> Option<CallSpan> {
        match *self {}
    }

    pub fn end(&self, _: CallSpan, _: i32, _: Option<(std::time::Instant, &[Stage])>) {
        match *self {}
    }

    pub fn close(&self) {
        match *self {}
    }
}
