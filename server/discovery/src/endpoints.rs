//! Client endpoints of a cluster: `_etcd-client-ssl` and `_etcd-client` below a domain.

use crate::{LookupError, Resolver, Service, service_name};

/// One client endpoint that DNS lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Whether it is listed below `_etcd-client-ssl`.
    pub is_tls: bool,
    /// Its record.
    pub service: Service,
}

impl Endpoint {
    /// `https://host:port` or `http://host:port`.
    pub fn url(&self) -> String {
        let scheme = if self.is_tls { "https" } else { "http" };
        format!("{scheme}://{}:{}", self.service.target, self.service.port)
    }
}

/// Neither service is listed. Text: etcd 3.7.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[error("dns lookup errors: {secure} and {plain}")]
pub struct NoEndpoints {
    secure: LookupError,
    plain: LookupError,
}

impl Resolver {
    /// The endpoints below `domain`, those with TLS first. `suffix` is that of
    /// `--discovery-srv-name`, or empty. Blocks as [`Resolver::services`] does.
    ///
    /// # Errors
    /// Both lookups fail.
    pub fn endpoints(&self, domain: &str, suffix: &str) -> Result<Vec<Endpoint>, NoEndpoints> {
        let ask = |service: &str, is_tls: bool| {
            let found = self.services(&service_name(service, suffix, domain))?;
            let endpoints = found
                .into_iter()
                .map(|service| Endpoint { is_tls, service });
            Ok(endpoints.collect::<Vec<_>>())
        };
        match (ask("etcd-client-ssl", true), ask("etcd-client", false)) {
            (Err(secure), Err(plain)) => Err(NoEndpoints { secure, plain }),
            (secure, plain) => Ok([secure, plain].into_iter().flatten().flatten().collect()),
        }
    }
}
