//! What the process does with its time and memory, on demand.
//!
//! Nothing here costs anything until it is asked: [`CpuSampling`] interrupts
//! the process at a fixed rate of its CPU time, [`threads`] and [`memory`] read
//! what the kernel and the allocator count anyway.

#[cfg(feature = "profiler")]
mod cpu;
mod memory;
#[cfg(feature = "profiler")]
mod pprof_format;
mod threads;

#[cfg(feature = "profiler")]
pub use cpu::{CpuProfile, CpuSampling, SamplingError};
pub use memory::memory;
pub use threads::threads;
