//! Which member to ask.
//!
//! [`address`] reads what the user wrote, [`health`] remembers how an endpoint
//! fared, [`balancer`] picks the next one to ask, [`membership`] replaces the list with
//! the members of the cluster, once [`advertised`] has checked where their URLs lead.

mod address;
mod advertised;
mod balancer;
mod health;
mod membership;

pub(crate) use address::{Address, parse};
pub(crate) use balancer::{Balancer, Endpoint};
pub(crate) use membership::follow_members;
