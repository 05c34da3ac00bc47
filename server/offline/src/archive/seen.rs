//! Remembers the timelines that an empty member has listed. A mount that goes away leaves nothing,
//! or uncovers an older copy, and neither shows in a single listing.

use std::collections::BTreeMap;

use quoin_store::mvcc::change_set::Position;

use super::{Catalog, FoundingError};

/// The furthest end of each timeline that has had a base.
#[derive(Debug, Default)]
pub struct Seen(BTreeMap<String, Position>);

impl Seen {
    /// Notes a listing, and fails if it lacks a part of an earlier one.
    pub(super) fn note(&mut self, catalogs: &[Catalog]) -> Result<(), FoundingError> {
        for catalog in catalogs.iter().filter(|it| !it.bases.is_empty()) {
            let end = self.0.entry(catalog.id().to_owned()).or_default();
            *end = catalog.end().max(*end);
        }
        let is_listed = |id: &str, end| catalogs.iter().any(|it| it.id() == id && it.end() >= end);
        match self.0.iter().find(|(id, end)| !is_listed(id, **end)) {
            Some((id, _)) => Err(FoundingError::Vanished(id.clone())),
            None => Ok(()),
        }
    }
}
