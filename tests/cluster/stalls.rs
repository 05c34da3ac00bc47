//! Slow readers, a blocked log pipe, a deleted WAL and frequent restarts.
