//! `etcd_server_client_requests_total`: calls by the API version that their client names.
//!
//! The version is text from the client, so the number of series and the length of their labels
//! are bounded. A call finds its counter by a scan of a few slots, without a lock or a hash.

use std::sync::OnceLock;

use prometheus::{IntCounter, IntCounterVec};

/// Versions that get a series of their own; etcd has had fewer minor releases.
const VERSIONS_COUNT_MAX: usize = 16;

/// Longest version that gets a series of its own.
const VERSION_BYTES_MAX: usize = 32;

/// The series of one `type` of call.
#[derive(Debug)]
pub(super) struct ApiVersions {
    family: IntCounterVec,
    call_type: &'static str,
    /// Filled from the front, in the order in which versions are first seen.
    slots: [OnceLock<(Box<[u8]>, IntCounter)>; VERSIONS_COUNT_MAX],
    /// Counts the versions that exceed a bound.
    other: OnceLock<IntCounter>,
}

impl ApiVersions {
    pub(super) fn new(family: &IntCounterVec, call_type: &'static str) -> Self {
        Self {
            family: family.clone(),
            call_type,
            slots: Default::default(),
            other: OnceLock::new(),
        }
    }

    /// Counts a call by its `client-api-version` header. Source of `unknown`: etcd 3.7.
    pub(super) fn count(&self, version: Option<&[u8]>) {
        let version = version.unwrap_or(b"unknown");
        if version.len() <= VERSION_BYTES_MAX {
            for slot in &self.slots {
                let (known, counter) = slot.get_or_init(|| (version.into(), self.series(version)));
                if **known == *version {
                    return counter.inc();
                }
            }
        }
        self.other.get_or_init(|| self.series(b"other")).inc();
    }

    fn series(&self, version: &[u8]) -> IntCounter {
        let version = String::from_utf8_lossy(version);
        self.family.with_label_values(&[self.call_type, &version])
    }
}

#[cfg(test)]
mod tests {
    use prometheus::{Opts, core::Collector};

    use super::*;

    #[test]
    fn clients_cannot_create_series_without_bound() {
        let family = IntCounterVec::new(Opts::new("calls", "Calls."), &["type", "v"]).unwrap();
        let versions = ApiVersions::new(&family, "unary");
        versions.count(Some(&[b'9'; VERSION_BYTES_MAX + 1]));
        versions.count(None);
        for minor in (0..100).chain([0]) {
            versions.count(Some(format!("3.{minor}").as_bytes()));
        }
        let series_count = family.collect()[0].get_metric().len();
        assert_eq!(series_count, VERSIONS_COUNT_MAX + 1);
        let count = |version| family.with_label_values(&["unary", version]).get();
        assert_eq!((count("unknown"), count("3.0"), count("other")), (1, 2, 86));
    }
}
