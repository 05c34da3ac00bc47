//! Certificate policies. Source: RFC 5280, 6.1, with any policy acceptable, as etcd asks for none.
//!
//! The verdict then depends only on whether the policy tree is empty. So this keeps the policies
//! that the tree's deepest level expects, and not the tree, which can grow exponentially.

use std::collections::HashSet;

use super::{
    Fault, Fields,
    der::{self, OID, SEQUENCE},
};

/// An encoded object identifier.
type Policy<'a> = &'a [u8];

/// One certificate's policy extensions. A limit counts the certificates that may still follow.
#[derive(Debug, Default)]
pub(super) struct Policies<'a> {
    pub(super) asserted: HashSet<Policy<'a>>,
    /// Pairs of the issuer's policy and the subject's.
    pub(super) mappings: Vec<[Policy<'a>; 2]>,
    pub(super) required_after: Option<u32>,
    pub(super) no_mapping_after: Option<u32>,
    pub(super) no_any_after: Option<u32>,
}

/// `None` if the extension is malformed or names a policy twice.
pub(super) fn parse_asserted(value: &[u8]) -> Option<HashSet<Policy<'_>>> {
    let mut asserted = HashSet::new();
    for entry in der::all(SEQUENCE, der::only(SEQUENCE, value)?)? {
        match der::elements(entry)?[..] {
            [(OID, policy), ..] if der::is_oid(policy) && asserted.insert(policy) => {}
            _ => return None,
        }
    }
    Some(asserted)
}

pub(super) fn parse_mappings(value: &[u8]) -> Option<Vec<[Policy<'_>; 2]>> {
    let entries = der::all(SEQUENCE, der::only(SEQUENCE, value)?)?.into_iter();
    entries
        .map(|entry| der::all(OID, entry)?.try_into().ok())
        .collect()
}

/// Checks a path from its leaf up to, but without, the trusted CA, whose policies do not count.
pub(super) fn check(path: &[&Fields<'_>]) -> Result<(), Fault> {
    let mut expected = HashSet::from([ANY]);
    let [mut required_after, mut no_mapping_after, mut no_any_after] = [u32::MAX; 3];
    let mut all_assert = true;
    for (depth, one) in path.iter().enumerate().rev() {
        let own = &one.extensions.policies;
        // A CA that certifies its own new key does not count towards the limits.
        let counts = depth == 0 || !one.is_self_issued();
        all_assert &= !own.asserted.is_empty();
        expected = own.valid(&expected, no_any_after > 0 || !counts);
        if depth > 0 {
            let may_map = no_mapping_after > 0;
            if all_assert && may_map && own.mappings.as_flattened().contains(&ANY) {
                return Err(Fault::Policies);
            }
            expected = own.mapped(&expected, may_map);
        }
        let lower = |left: u32, limit: Option<u32>| {
            left.saturating_sub(counts.into())
                .min(limit.unwrap_or(u32::MAX))
        };
        required_after = lower(required_after, own.required_after);
        no_mapping_after = lower(no_mapping_after, own.no_mapping_after);
        no_any_after = lower(no_any_after, own.no_any_after);
    }
    match required_after == 0 && expected.is_empty() {
        true => Err(Fault::Policies),
        false => Ok(()),
    }
}

impl<'a> Policies<'a> {
    /// The policies that hold for this certificate, given those that its issuer expects.
    fn valid(&self, expected: &HashSet<Policy<'a>>, allows_any: bool) -> HashSet<Policy<'a>> {
        let named = self.asserted.iter().filter(|policy| **policy != ANY);
        let named = named.filter(|policy| expected.contains(**policy) || expected.contains(ANY));
        let takes_all = allows_any && self.asserted.contains(ANY);
        named
            .chain(expected.iter().filter(|_| takes_all))
            .copied()
            .collect()
    }

    /// The policies that this CA expects below it. One that it may not map is dropped.
    fn mapped(&self, valid: &HashSet<Policy<'a>>, may_map: bool) -> HashSet<Policy<'a>> {
        let mut expected = valid.clone();
        for [from, _] in &self.mappings {
            expected.remove(from);
        }
        let holds = |from| may_map && (valid.contains(from) || valid.contains(ANY));
        expected.extend(
            self.mappings
                .iter()
                .filter(|[from, _]| holds(*from))
                .map(|[_, to]| *to),
        );
        expected
    }
}

/// anyPolicy, 2.5.29.32.0.
const ANY: Policy<'static> = &[0x55, 29, 32, 0];
