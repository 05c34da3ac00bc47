//! Searches depth first for a valid path from a leaf to a trusted certificate.
//!
//! Every certificate with the issuer's name is tried, trusted ones first, so a renewed or
//! cross-signed CA is found in whatever order the certificates come.

use super::{
    Fault, Fields, policies,
    signature::{self, Algorithm},
};
use crate::{
    certificate::shorten,
    error::Side,
    material::Authorities,
    revocation::{Revocations, Serials},
};

/// The inputs of one verification.
pub(crate) struct Search<'a> {
    pub(crate) authorities: &'a Authorities,
    /// The certificates that the other side sent after its own.
    pub(crate) sent: &'a [Fields<'a>],
    pub(crate) revocations: Option<&'a Revocations>,
    pub(crate) algorithms: &'a [Algorithm],
    /// The role of the leaf's owner.
    pub(crate) owner: Side,
    /// Seconds since 1970.
    pub(crate) now: i64,
}

/// The work that a search may still do.
struct Budget {
    issuers_count: usize,
    comparisons_count: usize,
}

impl Search<'_> {
    /// Returns the serial numbers of the first valid path.
    pub(crate) fn run(&self, leaf: &Fields<'_>) -> Result<Serials, Fault> {
        leaf.check(self.now, self.owner)?;
        let (subject, encoded) = (leaf.certificate.subject.as_raw(), leaf.certificate.as_raw());
        if self
            .authorities
            .named(subject)
            .any(|trusted| trusted == encoded)
        {
            return self.unrevoked(&[leaf]);
        }
        let mut budget = Budget {
            issuers_count: ISSUERS_MAX,
            comparisons_count: COMPARISONS_MAX,
        };
        self.extend(&[], leaf, &mut budget)
    }

    /// Tries each issuer of `last`, which follows `before` in the path.
    fn extend(
        &self,
        before: &[&Fields<'_>],
        last: &Fields<'_>,
        budget: &mut Budget,
    ) -> Result<Serials, Fault> {
        let below = [before, &[last]].concat();
        let name = last.certificate.issuer.as_raw();
        let shown = || shorten(&last.certificate.issuer.to_string());
        let (mut trusted, mut faults) = (Vec::new(), Vec::new());
        for encoded in self.authorities.named(name) {
            match Fields::parse(encoded) {
                Ok(issuer) => trusted.push(issuer),
                Err(malformed) => faults.push(Fault::OfIssuer(malformed.into(), shown())),
            }
        }
        let sent = self
            .sent
            .iter()
            .filter(|one| one.certificate.subject.as_raw() == name);
        let trusted = trusted.iter().map(|one| (one, true));
        let mut candidates: Vec<_> = trusted.chain(sent.map(|one| (one, false))).collect();
        // The limit on signature checks must not hide the right one of many CAs with one name.
        candidates.sort_by_key(|(issuer, is_trusted)| (!is_trusted, last.rank(issuer)));
        for (issuer, is_trusted) in candidates {
            let left = budget.issuers_count.checked_sub(1);
            budget.issuers_count = left.ok_or(Fault::Limit("signature checks"))?;
            if below.iter().any(|one| is_same_ca(one, issuer)) {
                continue;
            }
            let signed = signature::check(last, &issuer.certificate, self.algorithms);
            match signed.and_then(|()| self.follow(&below, issuer, is_trusted, budget)) {
                Ok(serials) => return Ok(serials),
                Err(fault) => faults.push(fault),
            }
        }
        let closest = faults.into_iter().min_by_key(distance);
        Err(closest.unwrap_or_else(|| Fault::UnknownIssuer(shown())))
    }

    /// Continues the path `below` with the `issuer` that signed its last certificate.
    fn follow(
        &self,
        below: &[&Fields<'_>],
        issuer: &Fields<'_>,
        is_trusted: bool,
        budget: &mut Budget,
    ) -> Result<Serials, Fault> {
        let checked = issuer.check_issuer(below.len() - 1, is_trusted);
        let checked = checked.and_then(|()| issuer.check(self.now, self.owner));
        checked.map_err(|fault| issuer.blame(fault))?;
        if !is_trusted {
            return self.extend(below, issuer, budget);
        }
        // The costly checks come last, when a trusted CA has vouched for every certificate.
        let path = [below, &[issuer]].concat();
        for (depth, one) in path.iter().enumerate() {
            if let Some(constraints) = &one.extensions.constraints {
                let checked = constraints.check(&path[..depth], &mut budget.comparisons_count);
                checked.map_err(|fault| one.blame(fault))?;
            }
        }
        policies::check(below)?;
        self.unrevoked(&path)
    }

    fn unrevoked(&self, path: &[&Fields<'_>]) -> Result<Serials, Fault> {
        let serials = Serials::of(path, self.sent);
        self.revocations
            .map_or(Ok(()), |lists| lists.check(&serials))?;
        Ok(serials)
    }
}

/// Whether two certificates name the same subject and key; a path with both would be a loop.
fn is_same_ca(one: &Fields<'_>, other: &Fields<'_>) -> bool {
    let (left, right) = (&one.certificate, &other.certificate);
    left.subject.as_raw() == right.subject.as_raw()
        && left.public_key().raw == right.public_key().raw
        && one.extensions.encoded_names == other.extensions.encoded_names
}

/// Of several failed paths, the error names the one that came closest to a trusted CA.
fn distance(fault: &Fault) -> u8 {
    match fault {
        Fault::Revoked(_) => 0,
        Fault::UnknownIssuer(_) => 2,
        Fault::Signature(_) => 3,
        _ => 1,
    }
}

/// Candidates for an issuer in one search; also bounds the recursion. Source: Go.
const ISSUERS_MAX: usize = 100;
/// Pairs of a name and a constraint in one search. Source: webpki.
const COMPARISONS_MAX: usize = 250_000;
