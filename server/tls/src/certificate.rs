//! The fields of a certificate that callers and error texts need.

use std::net::IpAddr;

use x509_parser::{certificate::X509Certificate, prelude::FromDer, time::ASN1Time};

use crate::path::Fault;

/// The names in a peer's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerCertificate {
    /// The subject's common name; empty if it has none. Of several, the last counts, as in Go.
    pub common_name: String,
    /// The DNS names among the subject alternative names.
    pub dns_names: Vec<String>,
    /// The IP addresses among the subject alternative names.
    pub ip_addresses: Vec<IpAddr>,
}

impl PeerCertificate {
    /// Go's explanation of why the certificate is not valid for `host`.
    pub(crate) fn mismatch(&self, host: &str) -> String {
        let is_address = host.parse::<IpAddr>().is_ok();
        let names: Vec<String> = if is_address {
            self.ip_addresses.iter().map(IpAddr::to_string).collect()
        } else {
            self.dns_names.clone()
        };
        if !names.is_empty() {
            let names = shorten(&names.join(", "));
            format!("x509: certificate is valid for {names}, not {host}")
        } else if is_address {
            format!(
                "x509: cannot validate certificate for {host} because it doesn't contain any IP \
                 SANs"
            )
        } else if self.common_name.eq_ignore_ascii_case(host) {
            "x509: certificate relies on legacy Common Name field, use SANs instead".to_owned()
        } else {
            format!("x509: certificate is not valid for any names, but wanted to match {host}")
        }
    }
}

pub(crate) fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    Some(address.ok()?.to_canonical())
}

/// Parses one DER certificate of any X.509 version.
pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Fault> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) => Err(Fault::Malformed("trailing data".to_owned())),
        Err(error) => Err(Fault::Malformed(error.to_string())),
    }
}

/// Seconds since 1970 in RFC 3339 form.
pub(crate) fn format_time(seconds: i64) -> String {
    let Ok(time) = ASN1Time::from_timestamp(seconds) else {
        return seconds.to_string();
    };
    let time = time.to_datetime();
    let (hour, minute, second) = time.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}Z", time.date())
}

/// Bounds text that the other side chose, before it goes into an error or a log line.
pub(crate) fn shorten(text: &str) -> String {
    let printable = |c: char| if c.is_control() { '?' } else { c };
    let mut short: String = text.chars().take(TEXT_CHARS_MAX).map(printable).collect();
    if text.chars().nth(TEXT_CHARS_MAX).is_some() {
        short.push_str("...");
    }
    short
}

const TEXT_CHARS_MAX: usize = 512;
