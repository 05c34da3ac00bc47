//! What a lease promises: its keys live while it is renewed, and are gone some
//! time after it is not. All times are nanoseconds of the one clock of the history.

/// What a client did with one lease, and what was seen of its key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseHistory {
    /// Its id.
    pub id: i64,
    /// Time to live that the store granted.
    pub ttl: u64,
    /// The grant, and each renewal that was sent, in order.
    pub renewals: Vec<Renewal>,
    /// When its revocation was sent, if it was.
    pub revoked: Option<u64>,
    /// When its revocation was answered, if it was.
    pub revocation_confirmed: Option<u64>,
    /// When reads that saw its key were called.
    pub seen: Vec<u64>,
    /// When its key was first seen to be gone: when the read was answered, or the
    /// event arrived.
    pub gone: Option<u64>,
}

/// A grant or a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renewal {
    /// When it was sent.
    pub called: u64,
    /// When it was confirmed; `None` if that stayed open. Whoever was told that the
    /// lease is gone was not confirmed, and sends no more.
    pub confirmed: Option<u64>,
    /// When the client gave up waiting: it had no effect after that, plus the time
    /// that a message may be under way.
    pub ended: u64,
}

/// What may make a lease live longer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extensions {
    /// How long after its time it may still be seen: what expiry takes.
    pub late_max: u64,
    /// Whoever leads anew gives every lease its whole time again, and this more.
    pub election: u64,
    /// Times during which there may have been elections, or nobody who could expire
    /// anything.
    pub disturbances: Vec<(u64, u64)>,
}

impl Extensions {
    /// Until when a lease can live whose time would be over at `due`.
    fn latest(&self, due: u64, ttl: u64) -> u64 {
        let mut latest = due + self.late_max;
        let mut disturbances = self.disturbances.clone();
        disturbances.sort_unstable();
        for (from, to) in disturbances {
            if from <= latest {
                latest = latest.max(to + self.election + ttl + self.late_max);
            }
        }
        latest
    }
}

/// Judges one lease.
///
/// # Errors
/// The promise that was broken.
pub fn check(lease: &LeaseHistory, extensions: &Extensions) -> Result<(), String> {
    not_early(lease)?;
    not_after_revocation(lease)?;
    not_late(lease, extensions)
}

/// Nothing was seen of it after its revocation was answered.
fn not_after_revocation(lease: &LeaseHistory) -> Result<(), String> {
    let Some(confirmed) = lease.revocation_confirmed else {
        return Ok(());
    };
    match lease.seen.iter().copied().find(|seen| *seen > confirmed) {
        Some(seen) => Err(format!(
            "lease {}: its key was there {} ns after it was revoked",
            lease.id,
            seen - confirmed
        )),
        None => Ok(()),
    }
}

/// It was alive for its time to live after each confirmed renewal. The store
/// counted from some moment after the call.
fn not_early(lease: &LeaseHistory) -> Result<(), String> {
    let Some(gone) = lease.gone else {
        return Ok(());
    };
    if lease.revoked.is_some_and(|revoked| revoked <= gone) {
        return Ok(());
    }
    let confirmed = lease
        .renewals
        .iter()
        .filter(|renewal| renewal.confirmed.is_some());
    let promised = confirmed.map(|renewal| renewal.called + lease.ttl).max();
    match promised {
        Some(promised) if gone < promised => Err(format!(
            "lease {}: its key was gone {} ns before its time",
            lease.id,
            promised - gone
        )),
        _ => Ok(()),
    }
}

/// It was not seen after its last renewal could have kept it.
fn not_late(lease: &LeaseHistory, extensions: &Extensions) -> Result<(), String> {
    let ends = lease
        .renewals
        .iter()
        .map(|renewal| renewal.confirmed.unwrap_or(renewal.ended));
    let Some(last) = ends.max() else {
        return Ok(());
    };
    let latest = extensions.latest(last + lease.ttl, lease.ttl);
    match lease.seen.iter().copied().find(|seen| *seen > latest) {
        Some(seen) => Err(format!(
            "lease {}: its key was there {} ns after the latest time",
            lease.id,
            seen - latest
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nothing but that expiry takes `late_max`.
    fn check(lease: &LeaseHistory, late_max: u64) -> Result<(), String> {
        let extensions = Extensions {
            late_max,
            ..Extensions::default()
        };
        super::check(lease, &extensions)
    }

    fn lease() -> LeaseHistory {
        let renewal = |called: u64| Renewal {
            called,
            confirmed: Some(called + 5),
            ended: called + 5,
        };
        LeaseHistory {
            id: 7,
            ttl: 100,
            renewals: vec![renewal(0), renewal(50)],
            seen: vec![10, 149],
            gone: Some(160),
            ..LeaseHistory::default()
        }
    }

    #[test]
    fn a_lease_that_lives_its_time_is_accepted() {
        assert_eq!(check(&lease(), 20), Ok(()));
        let mut alive = lease();
        alive.gone = None;
        assert_eq!(check(&alive, 20), Ok(()));
    }

    #[test]
    fn one_that_dies_early_is_found_unless_it_was_revoked() {
        let mut early = lease();
        early.gone = Some(149);
        assert!(check(&early, 20).unwrap_err().contains("before its time"));
        early.revoked = Some(120);
        assert_eq!(check(&early, 20), Ok(()));
        early.revoked = Some(150);
        assert!(check(&early, 20).is_err(), "revoked later");
        // A renewal of unknown outcome promises nothing.
        let mut open = lease();
        open.renewals[1].confirmed = None;
        open.gone = Some(120);
        assert_eq!(check(&open, 20), Ok(()));
    }

    #[test]
    fn one_that_outlives_its_time_is_found() {
        let mut late = lease();
        late.seen.push(176);
        late.gone = None;
        assert!(check(&late, 20).unwrap_err().contains("after the latest"));
        assert_eq!(check(&late, 30), Ok(()));
        // It may have been renewed until the client gave up.
        late.renewals[1].confirmed = None;
        late.renewals[1].ended = 80;
        assert_eq!(check(&late, 20), Ok(()));
    }

    #[test]
    fn one_that_is_seen_after_its_revocation_is_found() {
        let mut revoked = lease();
        (revoked.revoked, revoked.revocation_confirmed) = (Some(100), Some(110));
        revoked.gone = Some(120);
        revoked.seen = vec![105];
        assert_eq!(check(&revoked, 20), Ok(()), "asked before the answer");
        revoked.seen.push(111);
        assert!(
            check(&revoked, 20)
                .unwrap_err()
                .contains("after it was revoked")
        );
    }

    #[test]
    fn elections_extend_it_one_after_the_other() {
        let mut long = lease();
        long.gone = None;
        // Due at 155; seen at 400.
        long.seen.push(400);
        let judge = |disturbances: &[(u64, u64)]| {
            let extensions = Extensions {
                late_max: 20,
                election: 10,
                disturbances: disturbances.to_vec(),
            };
            super::check(&long, &extensions)
        };
        assert!(judge(&[]).is_err());
        assert!(judge(&[(150, 160)]).is_err(), "until 290");
        assert_eq!(judge(&[(280, 285), (150, 160)]), Ok(()), "290, then 415");
        assert!(
            judge(&[(150, 160), (291, 300)]).is_err(),
            "too late to matter"
        );
    }
}
