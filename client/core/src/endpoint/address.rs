//! Endpoints as users write them.
//!
//! The forms are those of etcd's clients; spaces around are dropped.
//!
//! | form | socket | TLS |
//! | --- | --- | --- |
//! | `host:port` | TCP | if the client has TLS options |
//! | `http://host:port` | TCP | never |
//! | `https://host:port` | TCP | always |
//! | `unix:path`, `unix://path` | Unix | if the client has TLS options |
//! | `unixs:path`, `unixs://path` | Unix | always |

use std::path::PathBuf;

use http::Uri;
use http::uri::Authority;

use crate::error::EndpointError;

/// Where to connect for one endpoint, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    /// Host and port. For a Unix socket this is the file name, as in etcd's clients.
    pub(crate) authority: Authority,
    /// Path of a Unix socket; `None` for TCP.
    pub(crate) socket: Option<PathBuf>,
    /// Whether the connection uses TLS.
    pub(crate) is_secure: bool,
}

impl Address {
    /// The name that the server's certificate must have.
    pub(crate) fn host(&self) -> &str {
        self.authority.host().trim_matches(['[', ']'])
    }

    /// `scheme://authority/`.
    pub(crate) fn uri(&self, scheme: &str) -> Uri {
        let uri = Uri::builder().scheme(scheme);
        let uri = uri.authority(self.authority.clone()).path_and_query("/");
        // Cannot fail: all three parts are there and valid.
        uri.build().unwrap_or_default()
    }
}

/// The address to dial for `endpoint`. `has_tls` decides where the scheme does not.
///
/// # Errors
/// Not an address, or an unknown scheme.
pub(crate) fn parse(endpoint: &str, has_tls: bool) -> Result<Address, EndpointError> {
    let endpoint = endpoint.trim();
    let malformed = |reason: &str| EndpointError::Malformed {
        endpoint: endpoint.to_owned(),
        reason: reason.to_owned(),
    };
    if let Some((scheme @ ("unix" | "unixs"), path)) = endpoint.split_once(':') {
        let path = path.strip_prefix("//").unwrap_or(path);
        if path.is_empty() {
            return Err(malformed("no path"));
        }
        let file_name = path.rsplit('/').next().and_then(|name| name.parse().ok());
        return Ok(Address {
            authority: file_name.unwrap_or_else(|| Authority::from_static("localhost")),
            socket: Some(path.into()),
            is_secure: has_tls || scheme == "unixs",
        });
    }
    let (is_secure, rest) = match endpoint.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
        Some((scheme, _)) => {
            return Err(EndpointError::SchemeUnsupported {
                endpoint: endpoint.to_owned(),
                scheme: scheme.to_owned(),
            });
        }
        None if endpoint.is_empty() => return Err(malformed("it is empty")),
        None => (has_tls, endpoint),
    };
    // Go dials this machine for an address without a host.
    let host = if rest.starts_with(':') {
        "localhost"
    } else {
        ""
    };
    let uri = format!("http://{host}{rest}").parse::<Uri>();
    let uri = uri.map_err(|error| malformed(&error.to_string()))?;
    let authority = uri.into_parts().authority;
    let authority = authority.filter(|authority| !authority.host().is_empty());
    Ok(Address {
        authority: authority.ok_or_else(|| malformed("no host"))?,
        socket: None,
        is_secure,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_decides_about_tls_and_otherwise_the_options_do() {
        for (endpoint, without_options, with_options) in [
            (" 127.0.0.1:2379 ", false, true),
            ("http://a:1", false, false),
            ("https://a:1", true, true),
            ("HTTPS://a:1/", true, true),
            ("unix:///run/a", false, true),
            ("unixs:a", true, true),
        ] {
            let is_secure = |has_tls| parse(endpoint, has_tls).unwrap().is_secure;
            let found = (is_secure(false), is_secure(true));
            assert_eq!(found, (without_options, with_options), "{endpoint}");
        }
    }

    #[test]
    fn hosts_and_paths_are_read_as_etcd_reads_them() {
        for (endpoint, host, socket) in [
            ("https://[::1]:1", "::1", None),
            (":2379", "localhost", None),
            ("unix:a.sock", "a.sock", Some("a.sock")),
            ("unixs://localhost:12", "localhost", Some("localhost:12")),
            ("unixs:///run/m1:2379", "m1", Some("/run/m1:2379")),
            ("unix:/run/a b", "localhost", Some("/run/a b")),
        ] {
            let address = parse(endpoint, false).unwrap();
            assert_eq!(address.host(), host);
            assert_eq!(address.socket, socket.map(PathBuf::from));
        }
        let address = parse("127.0.0.1:2379", false).unwrap();
        assert_eq!(address.uri("http").to_string(), "http://127.0.0.1:2379/");
    }

    #[test]
    fn nonsense_is_malformed() {
        for endpoint in ["", "   ", "a b", "http://", "unix://"] {
            let error = parse(endpoint, false).unwrap_err();
            assert!(
                matches!(error, EndpointError::Malformed { .. }),
                "{endpoint:?}: {error:?}"
            );
        }
    }
}
