//! Keeps pages of other sites from making a browser call this port.
//!
//! A browser names the page's origin in every request that can write, preflights and WebSockets
//! included. etcd's default, `--cors=*`, admits them all; with the console on, only the port's own
//! origin and those that `--cors` names are admitted. A site can point its own name at this
//! address (DNS rebinding), so without TLS the host must also be one that this member knows.

use std::{net::IpAddr, sync::Arc};

use http::header::ORIGIN;
use quoin_base::{
    config::{CorsOrigins, ServerConfig},
    connection::ConnectionInfo,
};

use crate::ops::{HttpRequest, authority, host_name};

#[derive(Debug)]
pub(super) struct Origins {
    listed: Vec<String>,
    /// Names under which this port is its own origin, beside IP addresses.
    hosts: Vec<String>,
    has_whitelist: bool,
}

impl Origins {
    pub(super) fn from_config(config: &ServerConfig) -> Self {
        let advertised = config.advertise_client_urls.iter();
        let mut hosts: Vec<_> = advertised
            .map(|url| host_name(url.address()).to_owned())
            .collect();
        hosts.push("localhost".to_owned());
        hosts.extend_from_slice(&config.host_whitelist);
        let listed = match &config.cors {
            CorsOrigins::Listed(listed) => listed.clone(),
            CorsOrigins::All => Vec::new(),
        };
        Self {
            listed,
            hosts,
            has_whitelist: !config.host_whitelist.is_empty(),
        }
    }

    /// # Errors
    /// The text of the refusal.
    pub(super) fn check(&self, request: &HttpRequest) -> Result<(), String> {
        let Some(origin) = request.headers().get(ORIGIN) else {
            return Ok(());
        };
        let origin = String::from_utf8_lossy(origin.as_bytes());
        if self.listed.iter().any(|listed| *listed == origin) {
            return Ok(());
        }
        let scheme = if is_tls(request) { "https" } else { "http" };
        if origin != format!("{scheme}://{}", authority(request)) {
            return Err(format!(
                "With --enable-console, pages of {origin:?} may not call this port. Add the origin \
                 with --cors.\n"
            ));
        }
        self.check_host(request)
    }

    /// Checks the host of a request below `/console`, which the whitelist of the other paths does
    /// not see. Without a whitelist the files are served under any name, so that the page can
    /// show why its calls are refused.
    ///
    /// # Errors
    /// The text of the refusal.
    pub(super) fn check_console_host(&self, request: &HttpRequest) -> Result<(), String> {
        let is_call = request.uri().path().starts_with("/console/api/");
        match self.has_whitelist || (is_call && !request.headers().contains_key(ORIGIN)) {
            true => self.check_host(request),
            false => Ok(()),
        }
    }

    fn check_host(&self, request: &HttpRequest) -> Result<(), String> {
        let host = host_name(authority(request));
        let is_known = self
            .hosts
            .iter()
            .any(|known| known.eq_ignore_ascii_case(host));
        match is_tls(request) || is_known || host.parse::<IpAddr>().is_ok() {
            true => Ok(()),
            false => Err(format!(
                "This member does not know the host name {host:?}. Add it with --host-whitelist.\n"
            )),
        }
    }
}

fn is_tls(request: &HttpRequest) -> bool {
    let connection = request.extensions().get::<Arc<ConnectionInfo>>();
    connection.is_some_and(|connection| connection.is_tls)
}
