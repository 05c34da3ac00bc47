//! A running etcd moves to Quoin and back, under its clients.
//!
//! [`releases`] moves each release of etcd under clients that record their histories.
//! [`kubernetes`] and [`postgres`] move the stores of kube-apiserver and Patroni with `quoinctl`.

pub mod accidents;
mod client;
mod history;
pub mod kubernetes;
mod load;
mod mixed;
pub(crate) mod operator;
mod past_reads;
pub mod postgres;
pub mod releases;
mod restored;
mod workloads;
mod writer;
