//! The server's storage: the multi-version store ([`mvcc`]) on the [`backend`], its [`encryption`],
//! and etcd's files ([`etcd_file`], [`bbolt`]).
//!
//! The store returns events and calls no higher layer.

pub mod backend;
pub mod bbolt;
pub mod encryption;
pub mod etcd_file;
pub mod mvcc;
