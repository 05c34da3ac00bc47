//! The audit log, and the limits and tokens of every transport.
