//! The command line.

use clap::{Parser, Subcommand};

use crate::flags::{
    ArchiveFlags, CatchUpFlags, ClientsFlags, CompactionFlags, CompareFlags, CostsFlags,
    FieldFlags, LargeFlags, LeaseFlags, MixedFlags, MoveFlags, OverloadFlags, PutFlags, RangeFlags,
    ReadyFlags, TxnFlags, WatchFlags,
};

/// Load generator for endpoints of the etcd v3 API.
#[derive(Debug, Parser)]
#[command(name = "quoin-bench", version)]
pub struct Flags {
    /// What to run.
    #[command(subcommand)]
    pub command: Command,
}

/// What to run.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write keys.
    Put(PutFlags),
    /// Read one key per request, or many; fills the key space first.
    Range(RangeFlags),
    /// Update keys where mod_revision is the one last seen.
    Txn(TxnFlags),
    /// Deliver events to many watchers; counts events.
    Watch(WatchFlags),
    /// Start watchers in the past; counts those that caught up.
    CatchUp(CatchUpFlags),
    /// Grant leases, which are left to run out.
    Grant(LeaseFlags),
    /// Renew leases, one per client.
    Lease(LeaseFlags),
    /// Update, list, watch and expire objects as an API server does.
    Mixed(MixedFlags),
    /// Measure the time from start to the first answer, and idle memory.
    Ready(ReadyFlags),
    /// Compare Quoin with etcd on this machine and write a report.
    Compare(CompareFlags),
    /// Compare Quoin with etcd over the delays of zones, regions and slow disks; needs Linux.
    Field(FieldFlags),
    /// Measure the CPU that encryption, tracing, the audit log and `top` add to a call.
    Costs(CostsFlags),
    /// Measure what --archive costs a cluster, and the speed of `quoinctl archive extract`.
    Archive(ArchiveFlags),
    /// Measure a live move from etcd: the lag, the cost to etcd, and the pauses.
    Move(MoveFlags),
    /// Compare quoin-client with clientv3 and etcd-client; needs Go and micromamba.
    Clients(ClientsFlags),
    /// Measure restart, memory, join, backup and compaction with millions of keys; needs Linux.
    Large(LargeFlags),
    /// Measure lists, gets and updates on a store that was written in random order; needs Linux.
    Aged(crate::aged::Flags),
    /// Print the rate, the batches and the serial CPU of Quoin by --rpc-threads; needs Linux.
    Threads(crate::threads::Flags),
    /// Put beside a compaction of a large history, and without.
    Compaction(CompactionFlags),
    /// Run heavy clients beside a light one, on Quoin and etcd; fails if Quoin misses a bound.
    Overload(OverloadFlags),
}
