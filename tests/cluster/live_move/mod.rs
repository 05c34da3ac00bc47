//! A live move and a standby. A Quoin stands in for etcd here; `interop` has the real ones.

mod aborts;
mod etcd;
mod fail_closed;
mod late_writes;
mod leases;
mod manual;
mod old_volumes;
mod promotion;
mod redials;
mod restores;
mod rivals;
mod rollback;
mod snapshots;
mod split_brain;
mod split_source;
mod standby;
mod support;
mod survivors;
mod three_sites;
