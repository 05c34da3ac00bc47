//! Checks the names of a verified certificate, and words the refusal of a chain.

use rustls::CertificateError;

use crate::{
    PeerCertificate, Settings,
    certificate::shorten,
    path::{Fault, Fields},
};

/// Why a chain is refused.
#[derive(Debug)]
pub(crate) struct Distrust {
    /// Selects the alert that the other side receives.
    pub(crate) alert: CertificateError,
    pub(crate) text: String,
}

impl Distrust {
    fn unverified(alert: CertificateError, text: &str) -> Self {
        let text = format!("tls: failed to verify certificate: {text}");
        Self { alert, text }
    }
}

impl From<Fault> for Distrust {
    fn from(fault: Fault) -> Self {
        let (alert, text) = (fault.alert(), fault.to_string());
        match fault {
            Fault::Revoked(_) => Self { alert, text },
            _ => Self::unverified(alert, &text),
        }
    }
}

/// Checks that `leaf` is valid for `host` if one is given, and has a name that `settings` allow.
pub(crate) fn check_names(
    leaf: &Fields<'_>,
    names: &PeerCertificate,
    host: Option<&str>,
    settings: &Settings,
) -> Result<(), Distrust> {
    if let Some(host) = host.filter(|host| !leaf.is_valid_for(host)) {
        let alert = CertificateError::NotValidForName;
        return Err(Distrust::unverified(alert, &names.mismatch(host)));
    }
    let common_names = &settings.allowed_common_names;
    let hosts = &settings.allowed_hostnames;
    let fault = if !common_names.is_empty() && !common_names.contains(&names.common_name) {
        let name = shorten(&names.common_name);
        format!("common name {name:?} is not among the allowed {common_names:?}")
    } else if !hosts.is_empty() && !hosts.iter().any(|host| leaf.is_valid_for(host)) {
        format!("the certificate is valid for none of the allowed host names {hosts:?}")
    } else {
        return Ok(());
    };
    Err(Distrust {
        // The alert `bad_certificate`.
        alert: CertificateError::BadEncoding,
        text: format!("client certificate authentication failed: {fault}"),
    })
}
