//! Works out the [`Origin`] of a member: the state that its cluster was founded with.
//!
//! A founder computes it from that state, a joiner takes it from the peer that admits it, and
//! both keep it in `identity.json`. A directory of an older build has none stored; it is
//! derived from the checkpoint where that still shows it, and stays unknown otherwise.

use quoin_raft::{LogId, Origin};
use quoin_store::backend::Recovered;
use xxhash_rust::xxh3::xxh3_64;

/// The origin of a cluster that was founded without data.
pub fn empty() -> Origin {
    of_state(&Recovered::default(), "an empty data directory")
}

/// The origin of a cluster whose log begins after `state`.
pub fn of_state(state: &Recovered, source: &str) -> Origin {
    let (index, term) = state.applied.map_or((0, 0), |at| (at.index, at.term));
    let revision = state.applied.map_or(0, |_| state.revision);
    let parts: [&[u8]; 4] = [
        &state.digest.value.to_le_bytes(),
        &index.to_le_bytes(),
        &term.to_le_bytes(),
        &revision.to_le_bytes(),
    ];
    Origin {
        fingerprint: xxh3_64(&parts.concat()).max(1),
        source: source.to_owned(),
    }
}

/// The origin of a member that joins a cluster with this fingerprint.
pub fn inherited(fingerprint: u64) -> Origin {
    match fingerprint {
        0 => Origin::default(),
        _ if fingerprint == empty().fingerprint => empty(),
        _ => Origin {
            fingerprint,
            source: "the backup that the cluster it joined was founded with".to_owned(),
        },
    }
}

/// The origin that a checkpoint and the end of its log prove, if any.
pub fn derive(state: &Recovered, log_end: Option<LogId>, joined: bool) -> Option<Origin> {
    // A restored directory always has a checkpoint, and its digest begins after index 0.
    let Some(applied) = state.applied else {
        return (!joined).then(empty);
    };
    if state.digest.base == Some(0) {
        return Some(empty());
    }
    // A digest that an entry began anew has the value 0 at its base.
    let is_as_restored = state.digest.base == Some(applied.index)
        && state.digest.value != 0
        && log_end.is_some_and(|end| end.index == applied.index);
    let source = format!("a backup at revision {}", state.revision);
    is_as_restored.then(|| of_state(state, &source))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_store::backend::{Applied, Digest};

    fn state(index: u64, base: Option<u64>, value: u128) -> Recovered {
        Recovered {
            applied: Some(Applied { index, term: 1 }),
            revision: 9,
            digest: Digest { base, value },
            membership: None,
        }
    }

    #[test]
    fn an_older_directory_gets_only_the_origin_that_it_proves() {
        let derived = |state: &Recovered, index, joined| {
            let origin = derive(state, Some(LogId { term: 1, index }), joined);
            origin.map(|origin| origin.fingerprint)
        };
        let (empty, fresh) = (Some(empty().fingerprint), Recovered::default());
        assert_eq!(derived(&fresh, 3, false), empty);
        assert_eq!(derived(&fresh, 3, true), None);
        assert_eq!(derived(&state(40, Some(0), 7), 50, true), empty);
        let restored = state(1, Some(1), 7);
        let stored = of_state(&restored, "").fingerprint;
        assert_eq!(derived(&restored, 1, false), Some(stored));
        assert_ne!(derived(&state(1, Some(1), 8), 1, false), Some(stored));
        assert_eq!(derived(&restored, 2, false), None);
        for unproven in [
            state(5, Some(1), 7),
            state(5, Some(5), 0),
            state(5, None, 0),
        ] {
            assert_eq!(derived(&unproven, 5, false), None);
        }
    }

    #[test]
    fn the_fingerprint_is_that_of_the_documented_bytes() {
        // Members of different builds compare it, so it must never change.
        let mut bytes = [0; 40];
        assert_eq!(empty().fingerprint, xxh3_64(&bytes));
        (bytes[0], bytes[16], bytes[24], bytes[32]) = (7, 3, 1, 9);
        let restored = of_state(&state(3, Some(3), 7), "");
        assert_eq!(restored.fingerprint, xxh3_64(&bytes));
    }
}
