//! Which member to ask.
//!
//! [`address`] reads what the user wrote. [`balancer`] hands calls the connection in use, which
//! [`search`] chooses by a [`probe`]. [`membership`] replaces the list with the members of the
//! cluster, once [`advertised`] has checked where their URLs lead.

mod address;
mod advertised;
mod balancer;
mod entrant;
mod membership;
mod probe;
mod proxy;
mod search;

pub(crate) use address::{Address, parse};
pub(crate) use balancer::Balancer;
pub(crate) use membership::follow_members;
pub(crate) use probe::{Prober, echo};
pub(crate) use search::Searcher;
