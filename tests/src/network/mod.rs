//! What lies between members and their clients: TLS, a name server, and proxies that fail.

pub mod certificates;
pub mod dns;
pub mod mutual_tls;
pub mod noise;
pub mod one_name;
pub mod wires;
