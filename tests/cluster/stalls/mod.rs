//! One client or neighbour must not stop a member, and a member without its files must stop.

mod disks;
mod files;
mod logs;
mod readers;
mod retention;
mod shutdown;
