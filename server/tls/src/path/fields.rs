//! One certificate: the fields that decide its verification, and the checks that need no other.

use std::{collections::HashSet, net::IpAddr};

use x509_parser::{
    certificate::X509Certificate,
    extensions::{BasicConstraints, ParsedExtension, X509Extension},
    x509::X509Version,
};

use super::{
    Fault,
    constraints::{Constraints, Name},
    der::{self, BIT_STRING, BOOLEAN, INTEGER, OCTET_STRING, OID, SEQUENCE},
    directory::DirectoryName,
    outline,
    policies::{self, Policies},
    syntax::covers_host,
};
use crate::{
    PeerCertificate,
    certificate::{format_time, ip_address, parse, shorten},
    error::Side,
};

/// A certificate that Go would parse.
#[derive(Debug)]
pub(crate) struct Fields<'a> {
    pub(crate) certificate: X509Certificate<'a>,
    /// The content of the identifier of the signature's algorithm.
    pub(super) algorithm: &'a [u8],
    pub(super) subject: DirectoryName<'a>,
    pub(super) extensions: Extensions<'a>,
}

/// Absent extensions have the default.
#[derive(Debug, Default)]
pub(super) struct Extensions<'a> {
    pub(super) names: Vec<Name<'a>>,
    /// The encoding of `names`.
    pub(super) encoded_names: Option<&'a [u8]>,
    pub(super) constraints: Option<Constraints<'a>>,
    pub(super) policies: Policies<'a>,
    subject_key_id: Option<&'a [u8]>,
    authority_key_id: Option<&'a [u8]>,
    basic: Option<BasicConstraints>,
    /// The key usage leaves out signing certificates.
    forbids_issuing: bool,
    /// The extended key usage leaves out these roles.
    forbids_client: bool,
    forbids_server: bool,
    /// The id of a critical extension that Go does not fully understand.
    unhandled: Option<String>,
}

impl<'a> Fields<'a> {
    pub(crate) fn parse(encoded: &'a [u8]) -> Result<Self, Fault> {
        let malformed = |what: &str| Fault::Malformed(what.to_owned());
        let certificate = parse(encoded)?;
        if certificate.version().0 > X509Version::V3.0 {
            return Err(malformed("invalid version"));
        }
        match certificate.raw_serial() {
            [0x80..=0xff, ..] => return Err(malformed("negative serial number")),
            [] | [0, 0..0x80, ..] => return Err(malformed("invalid serial number")),
            _ => {}
        }
        let key = certificate.public_key();
        if key.algorithm.algorithm.as_bytes() == EC_KEY
            && !key.subject_public_key.data.starts_with(&[4])
        {
            return Err(malformed("compressed elliptic curve point"));
        }
        let algorithm = outline::check(encoded).ok_or_else(|| malformed("invalid structure"))?;
        let (issuer, subject) = (certificate.issuer.as_raw(), certificate.subject.as_raw());
        let subject = DirectoryName::parse(issuer).and(DirectoryName::parse(subject));
        let subject = subject.ok_or_else(|| malformed("invalid string in subject or issuer"))?;
        let (mut extensions, mut seen) = (Extensions::default(), HashSet::new());
        let has_extensions = certificate.version() == X509Version::V3;
        for extension in certificate.extensions().iter().filter(|_| has_extensions) {
            let id = || shorten(&extension.oid.to_id_string());
            if !seen.insert(extension.oid.as_bytes()) {
                return Err(malformed(&format!("duplicate extension {}", id())));
            }
            match extensions.read(extension) {
                None => return Err(malformed(&format!("invalid extension {}", id()))),
                Some(false) if extension.critical => extensions.unhandled = Some(id()),
                Some(_) => {}
            }
        }
        Ok(Self {
            certificate,
            algorithm,
            subject,
            extensions,
        })
    }

    pub(crate) fn names(&self) -> PeerCertificate {
        let mut names = PeerCertificate {
            common_name: self.subject.common_name().to_owned(),
            ..PeerCertificate::default()
        };
        for name in &self.extensions.names {
            match name {
                Name::Dns(name) => names.dns_names.push((*name).to_owned()),
                Name::Ip(octets) => names.ip_addresses.extend(ip_address(octets)),
                _ => {}
            }
        }
        names
    }

    /// Whether a subject alternative name covers `host`, which is a DNS name or an IP address.
    pub(crate) fn is_valid_for(&self, host: &str) -> bool {
        let bare = host
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'));
        let address = bare.unwrap_or(host).parse::<IpAddr>().ok();
        self.extensions
            .names
            .iter()
            .any(|name| match (name, address) {
                (Name::Ip(octets), Some(address)) => {
                    ip_address(octets) == Some(address.to_canonical())
                }
                (Name::Dns(name), None) => covers_host(name, host),
                _ => false,
            })
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.certificate.subject.as_raw() == self.certificate.issuer.as_raw()
    }

    /// Orders the candidates for this certificate's issuer as Go does: equal key ids first, then
    /// a missing one, then different ones.
    pub(super) fn rank(&self, issuer: &Self) -> u8 {
        match (
            self.extensions.authority_key_id,
            issuer.extensions.subject_key_id,
        ) {
            (wanted, found) if wanted == found => 0,
            (Some(_), Some(_)) => 2,
            _ => 1,
        }
    }

    /// The checks of every certificate in a path, whose leaf belongs to `owner`.
    pub(super) fn check(&self, now: i64, owner: Side) -> Result<(), Fault> {
        if let Some(id) = &self.extensions.unhandled {
            return Err(Fault::CriticalExtension(id.clone()));
        }
        let validity = self.certificate.validity();
        let (start, end) = (
            validity.not_before.timestamp(),
            validity.not_after.timestamp(),
        );
        if !(start..=end).contains(&now) {
            let (relation, bound) = if now < start {
                ("before", start)
            } else {
                ("after", end)
            };
            let (now, bound) = (format_time(now), format_time(bound));
            return Err(Fault::OutOfPeriod {
                now,
                relation,
                bound,
            });
        }
        match owner {
            Side::Client if !self.extensions.forbids_client => Ok(()),
            Side::Server if !self.extensions.forbids_server => Ok(()),
            _ => Err(Fault::Usage(owner.name())),
        }
    }

    /// The further checks of a CA that has `below` intermediate CAs between itself and the leaf.
    pub(super) fn check_issuer(&self, below: usize, is_trusted: bool) -> Result<(), Fault> {
        let basic = self.extensions.basic.as_ref();
        // Before version 3 a certificate cannot say that it is a CA; the bundle says so for it.
        let is_old = self.certificate.version() != X509Version::V3;
        let is_ca = basic.map_or(is_old && is_trusted, |basic| basic.ca);
        let below_max = basic.and_then(|basic| basic.path_len_constraint);
        if !is_ca || self.extensions.forbids_issuing {
            Err(Fault::NotAnIssuer)
        } else if below_max.is_some_and(|most| below > most as usize) {
            Err(Fault::PathLength)
        } else {
            Ok(())
        }
    }

    /// Attributes `fault` to this CA.
    pub(super) fn blame(&self, fault: Fault) -> Fault {
        Fault::OfIssuer(fault.into(), shorten(&self.certificate.subject.to_string()))
    }
}

impl<'a> Extensions<'a> {
    /// Returns whether Go understands all of `extension`; `None` if it is malformed.
    fn read(&mut self, extension: &X509Extension<'a>) -> Option<bool> {
        use ParsedExtension as Parsed;
        let value = extension.value;
        // These decide no verdict. RFC 5280 forbids marking some of them critical.
        let informs = |tag, may_be_critical: bool| {
            der::only(tag, value).filter(|_| may_be_critical || !extension.critical)
        };
        match (extension.oid.as_bytes(), extension.parsed_extension()) {
            (NAMES, _) => {
                let names = der::elements(der::only(SEQUENCE, value)?)?.into_iter();
                self.names = names.map(Name::parse).collect::<Option<_>>()?;
                self.encoded_names = Some(value);
                return Some(self.names.iter().any(Name::is_known_to_go));
            }
            (NAME_CONSTRAINTS, _) => {
                let constraints = self.constraints.insert(Constraints::parse(value)?);
                return Some(constraints.are_known_to_go());
            }
            (POLICIES, _) => self.policies.asserted = policies::parse_asserted(value)?,
            (POLICY_MAPPINGS, _) => self.policies.mappings = policies::parse_mappings(value)?,
            (_, Parsed::PolicyConstraints(limits)) => {
                der::only(SEQUENCE, value)?;
                self.policies.required_after = limits.require_explicit_policy;
                self.policies.no_mapping_after = limits.inhibit_policy_mapping;
            }
            (_, Parsed::InhibitAnyPolicy(limit)) => {
                der::only(INTEGER, value)?;
                self.policies.no_any_after = Some(limit.skip_certs);
            }
            (_, Parsed::BasicConstraints(basic)) => {
                match der::elements(der::only(SEQUENCE, value)?)?[..] {
                    []
                    | [(INTEGER, _)]
                    | [(BOOLEAN, [0 | 0xff])]
                    | [(BOOLEAN, [0 | 0xff]), (INTEGER, _)] => {
                        self.basic = Some(basic.clone());
                    }
                    _ => return None,
                }
            }
            (_, Parsed::KeyUsage(usage)) => {
                der::only(BIT_STRING, value)?;
                self.forbids_issuing = usage.flags & KEY_USAGES != 0 && !usage.key_cert_sign();
            }
            (_, Parsed::ExtendedKeyUsage(usage)) => {
                let purposes = der::all(OID, der::only(SEQUENCE, value)?)?;
                if !purposes.iter().copied().all(der::is_small_oid) {
                    return None;
                }
                let is_limited = !usage.any && !purposes.is_empty();
                self.forbids_client = is_limited && !usage.client_auth;
                self.forbids_server = is_limited && !usage.server_auth;
            }
            (KEY_USAGE | BASIC | POLICY_CONSTRAINTS | EXTENDED_USAGE | INHIBIT_ANY, _) => {
                return None;
            }
            (SUBJECT_KEY_ID, _) => self.subject_key_id = Some(informs(OCTET_STRING, false)?),
            (AUTHORITY_KEY_ID, _) => {
                if let Some(&[(KEY_ID, id), ..]) =
                    der::elements(informs(SEQUENCE, false)?).as_deref()
                {
                    self.authority_key_id = Some(id);
                }
            }
            (AUTHORITY_ACCESS, _) => _ = informs(SEQUENCE, false)?,
            (DISTRIBUTION_POINTS, _) => _ = informs(SEQUENCE, true)?,
            _ => return Some(false),
        }
        Some(true)
    }
}

/// The nine bits that RFC 5280 defines. With none of them set, Go allows every usage.
const KEY_USAGES: u16 = 0x1ff;

/// The tag of the key id in an authority key identifier.
const KEY_ID: u8 = 0x80;
/// The encoded id of an elliptic curve key: 1.2.840.10045.2.1.
const EC_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];

// The encoded ids of extensions: 2.5.29.n, and 1.3.6.1.5.5.7.1.1.
const SUBJECT_KEY_ID: &[u8] = &[0x55, 29, 14];
const KEY_USAGE: &[u8] = &[0x55, 29, 15];
const NAMES: &[u8] = &[0x55, 29, 17];
const BASIC: &[u8] = &[0x55, 29, 19];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 29, 30];
const DISTRIBUTION_POINTS: &[u8] = &[0x55, 29, 31];
const POLICIES: &[u8] = &[0x55, 29, 32];
const POLICY_MAPPINGS: &[u8] = &[0x55, 29, 33];
const AUTHORITY_KEY_ID: &[u8] = &[0x55, 29, 35];
const POLICY_CONSTRAINTS: &[u8] = &[0x55, 29, 36];
const EXTENDED_USAGE: &[u8] = &[0x55, 29, 37];
const INHIBIT_ANY: &[u8] = &[0x55, 29, 54];
const AUTHORITY_ACCESS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 1];
