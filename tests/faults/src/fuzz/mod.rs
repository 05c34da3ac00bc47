//! Fuzzing of everything that reads bytes from outside.
//!
//! A [`Target`] takes any bytes, gives them to the code that reads such bytes in a
//! member, and says what it should not have done. [`engine`] makes inputs from a
//! seed: committed files of the target, changed by [`mutate`], and, in a build
//! that counts what was reached ([`coverage`]), whatever reached something new.
//! [`limits`] sees panics, memory and time. [`apart`] runs a target in a process of its
//! own, so that an abort or a hang is a finding like any other, and [`minimise`] makes
//! what was found small.
//!
//! Where bytes carry checksums the target itself puts them right before it reads
//! (first byte of the input, see `targets`): a file that was found repeats alone.

pub mod apart;
pub mod corpus;
pub mod coverage;
pub mod engine;
pub mod limits;
pub mod minimise;
pub mod mutate;
mod parts;
mod protobuf;
mod targets;

pub use targets::{all, named, planted};

/// Nothing, or what the code under test should not have done.
pub type Verdict = Result<(), String>;

/// Something that reads bytes from outside.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Its name, which is also that of its folder of committed inputs.
    pub name: &'static str,
    /// What is read and what must hold.
    pub about: &'static str,
    /// Reads one input. Everything it makes ends with it.
    pub run: fn(&[u8]) -> Verdict,
    /// Inputs that our own code wrote, from which the committed ones are made.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// What inputs look like.
    pub shape: Shape,
    /// Words of the format, to be inserted.
    pub words: &'static [&'static str],
    /// Longest input that is made.
    pub bytes_max: usize,
}

/// How inputs are changed on top of what is done to any bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Not at all.
    Bytes,
    /// Lines, numbers and quotes.
    Text,
    /// Fields of protobuf behind so many bytes.
    Protobuf(usize),
}
