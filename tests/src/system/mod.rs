//! What tests need of the machine: binaries, processes, ports, golden files and deadlines.

pub mod binaries;
pub mod golden;
pub mod ports;
pub mod process;
pub mod wait;
