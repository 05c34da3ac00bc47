//! The sockets between members: the `quoin_raft` transport of a real process.
//!
//! A peer URL's scheme decides between TCP and a unix socket, and between plain text and TLS, for
//! listening and for dialling. There is no fallback from TLS to plain text. Listen URLs that
//! differ only in TLS share one port, which lets a cluster move to TLS while it runs.

mod accept;
mod dial;
mod etcd;
mod grpc;
mod network;
mod pages;
mod schemes;
mod settings;
mod source;
mod stream;

pub(crate) use accept::wants_tls;
pub(crate) use etcd::{EtcdDetector, is_etcd};
pub(crate) use grpc::GrpcConnector;
pub(crate) use network::PeerNetwork;
pub(crate) use schemes::warn_of_unserved_tls;
pub(crate) use source::SourceDialer;
