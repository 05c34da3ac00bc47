//! Revocation lists, and which certificates of a path their entries apply to.
//!
//! As in etcd, the file is trusted like the CA file: signatures and dates are not checked, and a
//! listed serial number is refused whoever issued the certificate. Each CA numbers its own
//! certificates, though, so a CA may have the number of a revoked client. To keep that from
//! shutting out all its clients, an entry applies to a CA only if
//!
//! - the CA's issuer made the list, or
//! - the other side sent the CA's certificate (etcd checks those), and that CA did not make the
//!   list itself. Names further down do not count, because a revoked CA could choose them.
//!
//! No entry applies to a trusted root.

use std::collections::{HashMap, HashSet};

use rustls::pki_types::CertificateRevocationListDer;
use x509_parser::{
    num_bigint::BigUint, prelude::FromDer, revocation_list::CertificateRevocationList,
};

use crate::{
    LoadError, Source,
    material::blocks,
    path::{Fault, Fields},
    reload::Material,
};

/// Revoked serial numbers, by the encoded name of their list's issuer.
#[derive(Debug)]
pub(crate) struct Revocations(HashMap<Vec<u8>, HashSet<BigUint>>);

/// The certificates of a verified path that a list can revoke, from the leaf up.
#[derive(Debug)]
pub(crate) struct Serials(Vec<Link>);

#[derive(Debug)]
struct Link {
    serial: BigUint,
    /// The encoded name of the issuer.
    issuer: Vec<u8>,
    /// The other side sent this certificate.
    is_sent: bool,
}

impl Serials {
    /// `path` leads from the leaf to a trusted certificate; `sent` came with the leaf.
    pub(crate) fn of(path: &[&Fields<'_>], sent: &[Fields<'_>]) -> Self {
        let is_root =
            |depth, one: &Fields<'_>| depth > 0 && depth + 1 == path.len() && one.is_self_issued();
        let links = path
            .iter()
            .enumerate()
            .filter(|(depth, one)| !is_root(*depth, one));
        let links = links.map(|(depth, one)| Link {
            serial: one.certificate.serial.clone(),
            issuer: one.certificate.issuer.as_raw().to_vec(),
            is_sent: depth == 0
                || sent
                    .iter()
                    .any(|other| other.certificate.as_raw() == one.certificate.as_raw()),
        });
        Self(links.collect())
    }
}

impl Revocations {
    pub(crate) fn check(&self, Serials(links): &Serials) -> Result<(), Fault> {
        for (depth, link) in links.iter().enumerate() {
            let own_name = links[..depth].last().map(|below| &below.issuer[..]);
            let applies =
                |lister: &[u8]| link.issuer == lister || (link.is_sent && own_name != Some(lister));
            if self
                .0
                .iter()
                .any(|(lister, serials)| serials.contains(&link.serial) && applies(lister))
            {
                return Err(Fault::Revoked(format!("{:x}", link.serial)));
            }
        }
        Ok(())
    }
}

impl Material<1> for Revocations {
    const NAME: &str = "revocation list";
    const BYTES_MAX: u64 = 16 << 20;
    type Context = ();

    fn parse([source]: &[Source; 1], [bytes]: &[Vec<u8>; 1], (): &()) -> Result<Self, LoadError> {
        let located = |fault| LoadError(format!("{source}: {fault}"));
        let lists = match bytes.as_slice() {
            // A DER sequence; no text starts with these bytes.
            [0x30, 0x81..=0x84, ..] => vec![CertificateRevocationListDer::from(bytes.as_slice())],
            _ => blocks(bytes, "revocation list").map_err(located)?,
        };
        let mut revoked: HashMap<_, HashSet<_>> = HashMap::new();
        for list in &lists {
            let mut rest = list.as_ref();
            while !rest.is_empty() {
                let (after, list) = CertificateRevocationList::from_der(rest)
                    .map_err(|error| located(format!("x509: malformed crl: {error}")))?;
                let serials = list
                    .iter_revoked_certificates()
                    .map(|one| one.serial().clone());
                revoked
                    .entry(list.issuer().as_raw().to_vec())
                    .or_default()
                    .extend(serials);
                rest = after;
            }
        }
        Ok(Self(revoked))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revoked_ca_is_not_exempted_by_a_ca_below_it_with_the_name_of_the_lister() {
        let link = |serial: u32, issuer: &str| Link {
            serial: serial.into(),
            issuer: issuer.into(),
            is_sent: true,
        };
        let lists = Revocations([(b"lister".to_vec(), [7_u32.into()].into())].into());
        let below_revoked = vec![link(1, "lister"), link(2, "revoked"), link(7, "root")];
        assert!(lists.check(&Serials(below_revoked)).is_err());
        let below_lister = vec![link(1, "lister"), link(7, "root")];
        assert!(lists.check(&Serials(below_lister)).is_ok());
    }
}
