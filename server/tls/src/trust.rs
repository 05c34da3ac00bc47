//! Decides whether a certificate chain is trusted.
//!
//! webpki builds and verifies the path. It treats a trusted CA as a bare key and ignores key
//! usage, while Go checks both; those checks are added here, with revocation and the allowed names.

use std::{cell::RefCell, time::Duration};

use rustls::{
    CertificateError,
    pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime},
};
use webpki::{EndEntityCert, KeyPurposeId, KeyPurposeIdIter, KeyUsage, VerifiedPath};
use x509_parser::{certificate::X509Certificate, x509::X509Version};

use crate::{
    PeerCertificate, Settings,
    certificate::{format_time, parse, shorten},
    error::Side,
    material::{Authorities, Revocations},
    stand_in::StandIn,
};

/// Why a chain is refused.
#[derive(Debug)]
pub(crate) struct Distrust {
    /// Selects the alert that the other side receives.
    pub(crate) alert: CertificateError,
    pub(crate) text: String,
}

impl Distrust {
    /// With the alert `bad_certificate`.
    pub(crate) fn bad(text: String) -> Self {
        let alert = CertificateError::BadEncoding;
        Self { alert, text }
    }

    fn unverified(alert: CertificateError, text: &str) -> Self {
        let text = format!("tls: failed to verify certificate: {text}");
        Self { alert, text }
    }
}

/// The rules for one handshake.
pub(crate) struct Trust<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) authorities: &'a Authorities,
    pub(crate) revocations: Option<&'a Revocations>,
    pub(crate) algorithms: &'a [&'static dyn SignatureVerificationAlgorithm],
    /// The role of the certificate's owner.
    pub(crate) owner: Side,
    /// Seconds since 1970.
    pub(crate) now: i64,
}

impl Trust<'_> {
    /// Verifies `leaf`, and that it is valid for `host` if one is given.
    pub(crate) fn verify(
        &self,
        leaf: &X509Certificate<'_>,
        names: &PeerCertificate,
        intermediates: &[CertificateDer<'_>],
        host: Option<&str>,
    ) -> Result<(), Distrust> {
        let explain = |error| self.explain(&error, leaf);
        let stand_in = StandIn::of(leaf).ok_or_else(|| explain(webpki::Error::BadDer))?;
        let entity = EndEntityCert::try_from(&stand_in.der).map_err(explain)?;
        let wrapped: Vec<_> = self
            .algorithms
            .iter()
            .map(|one| stand_in.wrap(*one))
            .collect();
        let algorithms: Vec<_> = wrapped
            .iter()
            .map(|one| one as &dyn SignatureVerificationAlgorithm)
            .collect();
        self.check_validity(leaf, "")?;
        self.check_revocation(leaf)?;
        // An error from the callback makes webpki try other paths.
        let refused_path = RefCell::new(None);
        let check_path = |path: &VerifiedPath<'_>| {
            self.check_issuers(leaf, path).map_err(|distrust| {
                refused_path.replace(Some(distrust));
                webpki::Error::UnknownIssuer
            })
        };
        let verified = entity.verify_for_usage(
            &algorithms,
            &self.authorities.anchors,
            intermediates,
            UnixTime::since_unix_epoch(Duration::from_secs(self.now.unsigned_abs())),
            Usage(self.owner),
            None,
            Some(&check_path),
        );
        verified.map_err(|error| refused_path.take().unwrap_or_else(|| explain(error)))?;
        let is_valid_for = |host: &str| {
            let name = ServerName::try_from(host);
            name.is_ok_and(|name| entity.verify_is_valid_for_subject_name(&name).is_ok())
                || (host.parse::<std::net::IpAddr>().is_err()
                    && names.dns_names.iter().any(|name| go_matches(name, host)))
        };
        if let Some(host) = host.filter(|host| !is_valid_for(host)) {
            let alert = CertificateError::NotValidForName;
            return Err(Distrust::unverified(alert, &names.mismatch(host)));
        }
        self.check_allowed(names, is_valid_for)
    }

    fn check_allowed(
        &self,
        names: &PeerCertificate,
        is_valid_for: impl Fn(&str) -> bool,
    ) -> Result<(), Distrust> {
        let common_names = &self.settings.allowed_common_names;
        let hosts = &self.settings.allowed_hostnames;
        let fault = if !common_names.is_empty() && !common_names.contains(&names.common_name) {
            let name = shorten(&names.common_name);
            format!("common name {name:?} is not among the allowed {common_names:?}")
        } else if !hosts.is_empty() && !hosts.iter().any(|host| is_valid_for(host)) {
            format!("the certificate is valid for none of the allowed host names {hosts:?}")
        } else {
            return Ok(());
        };
        let text = format!("client certificate authentication failed: {fault}");
        Err(Distrust::bad(text))
    }

    fn check_issuers(
        &self,
        leaf: &X509Certificate<'_>,
        path: &VerifiedPath<'_>,
    ) -> Result<(), Distrust> {
        let mut below = 0;
        for intermediate in path.intermediate_certificates() {
            let der = intermediate.der();
            let intermediate = parse(&der).map_err(Distrust::bad)?;
            self.check_revocation(&intermediate)?;
            self.check_issuer(&intermediate, below)?;
            below += 1;
        }
        // webpki offers each anchor with this name and key in turn, so a renewed CA is found.
        let authorities = self.authorities;
        let mut trusted = authorities.anchors.iter().zip(&authorities.certificates);
        let (_, der) = trusted
            .find(|(anchor, _)| std::ptr::eq(*anchor, path.anchor()))
            .ok_or_else(|| self.explain(&webpki::Error::UnknownIssuer, leaf))?;
        if der.as_ref() == leaf.as_raw() {
            // A self-signed certificate that is itself trusted need not be a CA.
            return Ok(());
        }
        let anchor = parse(der).map_err(Distrust::bad)?;
        // A root's serial number is not from the series that its revocation list covers.
        if anchor.subject().as_raw() != anchor.issuer().as_raw() {
            self.check_revocation(&anchor)?;
        }
        self.check_issuer(&anchor, below)
    }

    /// Checks a CA that has `below` intermediate CAs between itself and the leaf.
    fn check_issuer(&self, issuer: &X509Certificate<'_>, below: u32) -> Result<(), Distrust> {
        let name = shorten(&issuer.subject().to_string());
        self.check_validity(issuer, &format!(" (the CA {name:?})"))?;
        let constraints = issuer.basic_constraints().ok().flatten();
        let path_max = constraints.and_then(|found| found.value.path_len_constraint);
        let may_sign = issuer
            .key_usage()
            .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        let has_usage = issuer.extended_key_usage().is_ok_and(|usage| {
            usage.is_none_or(|usage| match self.owner {
                Side::Client => usage.value.any || usage.value.client_auth,
                Side::Server => usage.value.any || usage.value.server_auth,
            })
        });
        // Version 1 has no extensions; webpki admits it only as the trusted root.
        let fault = if !may_sign || !(issuer.is_ca() || issuer.version() == X509Version::V1) {
            "certificate is not authorized to sign other certificates"
        } else if path_max.is_some_and(|most| below > most) {
            "too many intermediates for path length constraint"
        } else if !has_usage {
            "certificate specifies an incompatible key usage"
        } else {
            return Ok(());
        };
        let text = format!("x509: {fault} (the CA {name:?})");
        Err(Distrust::unverified(CertificateError::UnknownIssuer, &text))
    }

    fn check_validity(&self, one: &X509Certificate<'_>, whose: &str) -> Result<(), Distrust> {
        let validity = one.validity();
        let (start, end) = (
            validity.not_before.timestamp(),
            validity.not_after.timestamp(),
        );
        match self.now {
            now if now < start => Err(self.out_of_period("before", start, whose)),
            now if now > end => Err(self.out_of_period("after", end, whose)),
            _ => Ok(()),
        }
    }

    fn out_of_period(&self, relation: &str, bound: i64, whose: &str) -> Distrust {
        let (now, bound) = (format_time(self.now), format_time(bound));
        let text = format!(
            "x509: certificate has expired or is not yet valid: current time {now} is {relation} \
             {bound}{whose}"
        );
        Distrust::unverified(CertificateError::Expired, &text)
    }

    fn check_revocation(&self, one: &X509Certificate<'_>) -> Result<(), Distrust> {
        if !self.revocations.is_some_and(|list| list.contains(one)) {
            return Ok(());
        }
        Err(Distrust {
            alert: CertificateError::Revoked,
            text: format!("transport: certificate serial {:x} revoked", one.serial),
        })
    }

    fn explain(&self, error: &webpki::Error, leaf: &X509Certificate<'_>) -> Distrust {
        use CertificateError::{BadEncoding, InvalidPurpose, UnknownIssuer};
        use webpki::Error as E;
        let seconds = |time: &UnixTime| i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        let issuer = shorten(&leaf.issuer().to_string());
        let unknown = "certificate signed by unknown authority";
        let (alert, text) = match error {
            E::CertExpired { not_after, .. } => {
                return self.out_of_period("after", seconds(not_after), " (an intermediate CA)");
            }
            E::CertNotValidYet { not_before, .. } => {
                return self.out_of_period("before", seconds(not_before), " (an intermediate CA)");
            }
            E::UnknownIssuer => (UnknownIssuer, format!("{unknown} {issuer:?}")),
            E::InvalidSignatureForPublicKey
            | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => (
                UnknownIssuer,
                format!("{unknown} {issuer:?} (a CA has the issuer's name but another key)"),
            ),
            E::RequiredEkuNotFoundContext(_) => (
                InvalidPurpose,
                format!(
                    "certificate specifies an incompatible key usage (it needs {}Auth)",
                    self.owner.name()
                ),
            ),
            E::EndEntityUsedAsCa => (
                UnknownIssuer,
                "certificate is not authorized to sign other certificates".to_owned(),
            ),
            E::PathLenConstraintViolated => (
                UnknownIssuer,
                "too many intermediates for path length constraint".to_owned(),
            ),
            E::NameConstraintViolation => (
                BadEncoding,
                "a root or intermediate certificate is not authorized to sign for this name".into(),
            ),
            E::UnsupportedSignatureAlgorithmContext(_) => (
                BadEncoding,
                "certificate is signed with an insecure or unknown algorithm, such as SHA-1".into(),
            ),
            E::UnsupportedCriticalExtension => (BadEncoding, "unhandled critical extension".into()),
            other => (BadEncoding, format!("malformed certificate: {other}")),
        };
        Distrust::unverified(alert, &format!("x509: {text}"))
    }
}

/// The matches that Go makes and webpki does not: a wildcard above a single label, such as
/// `*.etcd`, and a text that is no host name, which matches itself.
fn go_matches(name: &str, host: &str) -> bool {
    let parents = name.strip_prefix("*.").zip(host.split_once('.'));
    name.eq_ignore_ascii_case(host)
        || parents.is_some_and(|(parent, (_label, rest))| parent.eq_ignore_ascii_case(rest))
}

/// Go's rule for extended key usage: absent, "any", or the one of the owner's role.
struct Usage(Side);

impl webpki::ExtendedKeyUsageValidator for Usage {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        const ANY: &[u8] = &[0x55, 0x1d, 0x25, 0];
        let (required, last_arc) = match self.0 {
            Side::Server => (KeyUsage::server_auth(), 1),
            Side::Client => (KeyUsage::client_auth(), 2),
        };
        let own = [0x2b, 6, 1, 5, 5, 7, 3, last_arc];
        let purposes = purposes.collect::<Result<Vec<_>, _>>()?;
        let has = |oid: &[u8]| purposes.iter().any(|one| *one == KeyPurposeId::new(oid));
        if purposes.is_empty() || has(ANY) || has(&own) {
            return Ok(());
        }
        let present = purposes.iter().map(KeyPurposeId::to_decoded_oid).collect();
        let context = webpki::RequiredEkuNotFoundContext { required, present };
        Err(webpki::Error::RequiredEkuNotFoundContext(context))
    }
}
