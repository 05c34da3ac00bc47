//! Name constraints. Source: RFC 5280, 4.2.1.10, and Go where it departs from that.
//!
//! As in Go, a domain in a mail or URI constraint covers its subdomains too, and a common name is
//! not constrained. Go skips constraints on other kinds of name unless they are critical, in which
//! case it refuses the CA. Here nothing is skipped: directory names are compared, and a name that
//! cannot be compared with a constraint of its kind is refused.

use std::net::IpAddr;

use super::{
    Fault, Fields,
    der::{self, Element, OID, SEQUENCE},
    directory::DirectoryName,
    syntax::{is_domain, mailbox, uri_host},
};
use crate::certificate::{ip_address, shorten};

/// A subject alternative name, or the base of a constraint.
#[derive(Debug)]
pub(super) enum Name<'a> {
    Dns(&'a str),
    Mail(&'a str),
    Uri(&'a str),
    /// An address; in a constraint, followed by its mask.
    Ip(&'a [u8]),
    /// See [`DirectoryName::comparable`].
    Directory(Vec<Vec<(&'a [u8], String)>>),
    /// Any other name, or an unreadable directory name: its tag, and the type of an `otherName`.
    Opaque(u8, &'a [u8]),
}

/// A CA's name constraints.
#[derive(Debug)]
pub(super) struct Constraints<'a> {
    permitted: Vec<Name<'a>>,
    excluded: Vec<Name<'a>>,
    /// The length of their encoding.
    bytes: usize,
}

impl<'a> Name<'a> {
    /// A subject alternative name; `None` if it is malformed.
    pub(super) fn parse(element: Element<'a>) -> Option<Self> {
        Self::decode(element).filter(|name| match name {
            Self::Uri(uri) => uri_host(uri).is_some(),
            Self::Ip(octets) => ip_address(octets).is_some(),
            _ => true,
        })
    }

    fn parse_base(element: Element<'a>) -> Option<Self> {
        let is_suffix =
            |text: &str| is_domain(text.strip_prefix('.').unwrap_or(text)) && text != ".";
        Self::decode(element).filter(|name| match *name {
            Self::Mail(address) if address.contains('@') => mailbox(address).is_some(),
            Self::Dns(domain) | Self::Mail(domain) => is_suffix(domain),
            Self::Uri(domain) => is_suffix(domain) && domain.parse::<IpAddr>().is_err(),
            Self::Ip(octets) => is_network(octets),
            _ => true,
        })
    }

    fn decode((tag, content): Element<'a>) -> Option<Self> {
        let ascii = || str::from_utf8(content).ok().filter(|text| text.is_ascii());
        Some(match tag {
            MAIL => Self::Mail(ascii()?),
            DNS => Self::Dns(ascii()?),
            URI => Self::Uri(ascii()?),
            IP => Self::Ip(content),
            DIRECTORY => match DirectoryName::parse(content) {
                Some(name) => Self::Directory(name.comparable()),
                None => Self::Opaque(tag, &[]),
            },
            _ => match der::elements(content).as_deref() {
                Some(&[(OID, kind), ..]) if tag == OTHER => Self::Opaque(tag, kind),
                _ => Self::Opaque(tag, &[]),
            },
        })
    }

    pub(super) fn is_known_to_go(&self) -> bool {
        !matches!(self, Self::Directory(_) | Self::Opaque(..))
    }

    /// A constraint applies to the names of its own kind.
    fn kind(&self) -> (u8, &[u8]) {
        match *self {
            Self::Dns(_) => (DNS, &[]),
            Self::Mail(_) => (MAIL, &[]),
            Self::Uri(_) => (URI, &[]),
            Self::Ip(_) => (IP, &[]),
            Self::Directory(_) => (DIRECTORY, &[]),
            Self::Opaque(tag, kind) => (tag, kind),
        }
    }

    /// The name in the form that is compared. Below a CA with any constraint, Go
    /// refuses a name that has no such form.
    fn subject(&self) -> Option<Subject<'_>> {
        let (local, domain) = match *self {
            Self::Dns(domain) => (String::new(), domain),
            Self::Mail(address) => mailbox(address)?,
            Self::Uri(uri) => {
                let is_named = |host: &&str| !host.contains(':') && host.parse::<IpAddr>().is_err();
                (
                    String::new(),
                    uri_host(uri)
                        .filter(|host| !host.is_empty())
                        .filter(is_named)?,
                )
            }
            _ => (String::new(), ""),
        };
        is_domain(domain).then_some(Subject {
            name: self,
            local,
            domain,
        })
    }

    fn refusal(&self, reason: &'static str) -> Fault {
        let name = match *self {
            Self::Dns(name) => format!("DNS name {:?}", shorten(name)),
            Self::Mail(address) => format!("email address {:?}", shorten(address)),
            Self::Uri(uri) => format!("URI {:?}", shorten(uri)),
            Self::Ip(octets) => {
                ip_address(octets).map_or_else(String::new, |ip| format!("IP address \"{ip}\""))
            }
            Self::Directory(_) => "the subject or a directory name".to_owned(),
            Self::Opaque(tag, _) => format!("a name of type {}", tag & 0x1f),
        };
        Fault::Constraint { name, reason }
    }
}

impl<'a> Constraints<'a> {
    /// `None` if the extension's `value` is malformed or has no constraint.
    pub(super) fn parse(value: &'a [u8]) -> Option<Self> {
        let (permitted, excluded) = match der::elements(der::only(SEQUENCE, value)?)?[..] {
            [(PERMITTED, permitted), (EXCLUDED, excluded)] => (permitted, excluded),
            [(PERMITTED, permitted)] => (permitted, &[][..]),
            [(EXCLUDED, excluded)] => (&[][..], excluded),
            _ => return None,
        };
        // RFC 5280 forbids the distances that may follow a subtree's base.
        let base = |subtree| Name::parse_base(*der::elements(subtree)?.first()?);
        let bases = |list| {
            der::all(SEQUENCE, list)?
                .into_iter()
                .map(base)
                .collect::<Option<_>>()
        };
        let constraints = Self {
            permitted: bases(permitted)?,
            excluded: bases(excluded)?,
            bytes: value.len(),
        };
        (!permitted.is_empty() || !excluded.is_empty()).then_some(constraints)
    }

    pub(super) fn are_known_to_go(&self) -> bool {
        self.permitted
            .iter()
            .chain(&self.excluded)
            .all(Name::is_known_to_go)
    }

    /// Checks the names of `below`, which starts with the leaf, and charges the comparisons to
    /// `comparisons_left`.
    pub(super) fn check(
        &self,
        below: &[&Fields<'_>],
        comparisons_left: &mut usize,
    ) -> Result<(), Fault> {
        for (depth, one) in below.iter().enumerate() {
            let subject = one.subject.comparable();
            // A CA that certifies its own new key keeps its name.
            let is_exempt = subject.is_empty() || (depth > 0 && one.is_self_issued());
            let subject = (!is_exempt).then_some(Name::Directory(subject));
            for name in one.extensions.names.iter().chain(&subject) {
                let left = comparisons_left.checked_sub(self.cost(name));
                *comparisons_left = left.ok_or(Fault::Limit("comparisons of names"))?;
                self.check_name(name)
                    .map_err(|reason| name.refusal(reason))?;
            }
        }
        Ok(())
    }

    /// The comparisons that one name is charged. Long constraints and long names count as several.
    fn cost(&self, name: &Name<'_>) -> usize {
        let count = (self.permitted.len() + self.excluded.len()).max(self.bytes / 64);
        match name {
            Name::Dns(text) | Name::Mail(text) | Name::Uri(text) => count * (1 + text.len() / 256),
            _ => count,
        }
    }

    fn check_name(&self, name: &Name<'_>) -> Result<(), &'static str> {
        const INCOMPARABLE: &str = "cannot be matched against constraints";
        let subject = name.subject().ok_or(INCOMPARABLE)?;
        let applies = |base: &&Name<'_>| base.kind() == name.kind();
        for base in self.excluded.iter().filter(applies) {
            if subject.is_within(base).ok_or(INCOMPARABLE)? || subject.reaches_into(base) {
                return Err("is excluded by a constraint");
            }
        }
        let mut verdict = Ok(());
        for base in self.permitted.iter().filter(applies) {
            verdict = match subject.is_within(base) {
                Some(true) => return Ok(()),
                Some(false) => Err("is not permitted by any constraint"),
                None => Err(INCOMPARABLE),
            };
        }
        verdict
    }
}

/// A name that is compared with constraints.
struct Subject<'a> {
    name: &'a Name<'a>,
    /// Of a mail address.
    local: String,
    /// Of a DNS name, a mail address or a URI.
    domain: &'a str,
}

impl Subject<'_> {
    /// Whether the name is in the subtree `base` of its kind; `None` if that cannot be told.
    fn is_within(&self, base: &Name<'_>) -> Option<bool> {
        Some(match (base, self.name) {
            (Name::Mail(address), _) if address.contains('@') => {
                let (local, domain) = mailbox(address)?;
                local == self.local && domain.eq_ignore_ascii_case(self.domain)
            }
            (Name::Dns(suffix) | Name::Mail(suffix) | Name::Uri(suffix), _) => {
                is_below(self.domain, suffix)
            }
            (Name::Ip(network), Name::Ip(address)) => is_in_network(address, network),
            (Name::Directory(base), Name::Directory(name)) => name.starts_with(base),
            _ => return None,
        })
    }

    /// Whether a name outside of `base` is nevertheless valid for a host within it.
    fn reaches_into(&self, base: &Name<'_>) -> bool {
        match (base, self.name) {
            (Name::Mail(address), _) if address.contains('@') => false,
            (Name::Dns(suffix) | Name::Mail(suffix) | Name::Uri(suffix), _) => {
                let parents = self.domain.split_once('.').zip(suffix.split_once('.'));
                self.domain.starts_with('*')
                    && parents.is_some_and(|((_, own), (_, other))| own.eq_ignore_ascii_case(other))
            }
            (Name::Ip(network), Name::Ip(address)) => address
                .strip_prefix(MAPPED)
                .is_some_and(|address| is_in_network(address, network)),
            _ => false,
        }
    }
}

/// A `suffix` that starts with a dot covers subdomains only; an empty one covers everything.
fn is_below(domain: &str, suffix: &str) -> bool {
    let start = domain.len().checked_sub(suffix.len());
    start
        .and_then(|start| domain.split_at_checked(start))
        .is_some_and(|(head, tail)| {
            let is_whole = head.is_empty() || head.ends_with('.') || suffix.starts_with('.');
            suffix.is_empty() || (is_whole && tail.eq_ignore_ascii_case(suffix))
        })
}

/// Whether `octets` are an address and a mask whose ones are contiguous.
fn is_network(octets: &[u8]) -> bool {
    let mask = octets.iter().skip(octets.len() / 2);
    let bits = mask.flat_map(|octet| (0..8).rev().map(move |bit| octet >> bit & 1));
    matches!(octets.len(), 8 | 32) && bits.is_sorted_by(|left, right| left >= right)
}

/// An IPv4 address in IPv6 form is only in networks that have this form too.
fn is_in_network(address: &[u8], network: &[u8]) -> bool {
    let (base, mask) = network.split_at(network.len() / 2);
    let mut octets = address.iter().zip(base).zip(mask);
    address.len() == base.len()
        && address.starts_with(MAPPED) == base.starts_with(MAPPED)
        && octets.all(|((address, base), mask)| (address ^ base) & mask == 0)
}

/// The prefix of an IPv4 address in IPv6 form.
const MAPPED: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff];

// The tags of GeneralName and of NameConstraints.
const OTHER: u8 = 0xa0;
const MAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const DIRECTORY: u8 = 0xa4;
const URI: u8 = 0x86;
const IP: u8 = 0x87;
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
