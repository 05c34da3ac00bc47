//! Tests of the store: against a naive model, and rule by rule.

mod changes;
mod compaction;
mod count;
mod feed;
mod harness;
mod hash;
mod install;
mod large_delete;
mod lengths;
mod model;
mod property;
mod range;
mod transactions;
