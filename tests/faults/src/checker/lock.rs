//! What locks and elections promise. A lock that stands on a lease can be held by
//! two for a while: one that was paused does not know that its time is over. Safe
//! is what carries a fencing token, the revision at which the lock was taken, and
//! is refused once a newer token was seen.

/// One time that somebody held a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hold {
    /// Who.
    pub client: u32,
    /// Its token: the create revision of its key.
    pub token: i64,
    /// When the question was sent that was answered with: it is yours.
    pub acquired: u64,
    /// When that answer came.
    pub told: u64,
    /// When it said, or first could have been told, that it does not any more.
    pub released: u64,
}

/// Something done under a lock and accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fenced {
    /// The token that it was done with.
    pub token: i64,
    /// The revision that it got: the order in which the store accepted.
    pub revision: i64,
}

/// Judges tokens: whoever acquires later has a newer one, and what was done with
/// an old one was never accepted after something with a newer one.
///
/// # Errors
/// The promise that was broken.
pub fn check(holds: &[Hold], fenced: &[Fenced]) -> Result<(), String> {
    tokens_grow(holds)?;
    let mut fenced = fenced.to_vec();
    fenced.sort_unstable_by_key(|one| one.revision);
    for pair in fenced.windows(2) {
        if let [before, after] = pair
            && after.token < before.token
        {
            return Err(format!("{after:?} was accepted after {before:?}"));
        }
    }
    Ok(())
}

/// Of two holds of which one was over before the other began, the later one has
/// the newer token; no token is held twice.
fn tokens_grow(holds: &[Hold]) -> Result<(), String> {
    let mut by_token = holds.to_vec();
    by_token.sort_unstable_by_key(|hold| hold.token);
    for pair in by_token.windows(2) {
        if let [one, other] = pair
            && one.token == other.token
        {
            return Err(format!("{one:?} and {other:?} have one token"));
        }
    }
    // From the newest token down: nobody with an older one may have begun after a
    // newer one was over.
    let mut earliest_end: Option<Hold> = None;
    for hold in by_token.iter().rev() {
        if let Some(newer) = earliest_end.filter(|newer| hold.acquired > newer.released) {
            return Err(format!("{hold:?} began after {newer:?} was over"));
        }
        let is_earlier = earliest_end.is_none_or(|newer| hold.released < newer.released);
        earliest_end = if is_earlier {
            Some(*hold)
        } else {
            earliest_end
        };
    }
    Ok(())
}

/// Two holds that overlapped: allowed where a lease ran out unnoticed, wrong where
/// nothing disturbed the clients.
#[must_use]
pub fn overlap(holds: &[Hold]) -> Option<(Hold, Hold)> {
    let mut by_time = holds.to_vec();
    by_time.sort_unstable_by_key(|hold| hold.told);
    let mut last: Option<Hold> = None;
    for hold in by_time {
        if let Some(before) = last.filter(|before| hold.told < before.released) {
            return Some((before, hold));
        }
        last = Some(hold);
    }
    None
}

/// One look at who leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observed {
    /// When it was called.
    pub called: u64,
    /// When it was answered.
    pub answered: u64,
    /// Token of the leader that was seen.
    pub token: i64,
}

/// Judges what observers saw: nobody sees an older leader after a newer one was seen.
///
/// # Errors
/// The look that went back.
pub fn check_observed(observed: &[Observed]) -> Result<(), String> {
    let mut by_call = observed.to_vec();
    by_call.sort_unstable_by_key(|one| one.called);
    let mut by_answer = observed.to_vec();
    by_answer.sort_unstable_by_key(|one| one.answered);
    let mut answered = by_answer.into_iter().peekable();
    let mut newest = 0;
    for one in by_call {
        while let Some(before) = answered.next_if(|before| before.answered < one.called) {
            newest = newest.max(before.token);
        }
        if one.token < newest {
            return Err(format!("{one:?} came after {newest} was seen to lead"));
        }
    }
    Ok(())
}

/// A counter that is raised by one under a lock, and read and written in two steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counter {
    /// Raises that were acknowledged.
    pub acknowledged: u64,
    /// Raises whose outcome stayed open.
    pub open: u64,
    /// What it is at the end.
    pub found: u64,
}

impl Counter {
    /// Raises that were acknowledged and overwritten; more than none is what happens
    /// without tokens.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.acknowledged.saturating_sub(self.found)
    }
}

/// Judges a counter that was raised with tokens: nothing is lost, nothing is added.
///
/// # Errors
/// What is wrong with it.
pub fn check_counter(counter: &Counter) -> Result<(), String> {
    if counter.lost() > 0 || counter.found > counter.acknowledged + counter.open {
        return Err(format!(
            "work under a lock was lost or doubled: {counter:?}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hold(token: i64, acquired: u64, released: u64) -> Hold {
        Hold {
            client: 0,
            token,
            acquired,
            told: acquired,
            released,
        }
    }

    #[test]
    fn holds_in_turn_are_accepted() {
        let holds = [hold(2, 0, 10), hold(3, 11, 20), hold(9, 21, 30)];
        assert_eq!(check(&holds, &[]), Ok(()));
        assert_eq!(overlap(&holds), None);
    }

    #[test]
    fn a_paused_holder_overlaps_and_fencing_keeps_it_out() {
        let holds = [hold(2, 0, 30), hold(3, 20, 40)];
        assert_eq!(check(&holds, &[]), Ok(()));
        assert_eq!(overlap(&holds), Some((holds[0], holds[1])));
        let done = |token: i64, revision: i64| Fenced { token, revision };
        let good = [done(2, 5), done(3, 6), done(3, 7)];
        assert_eq!(check(&holds, &good), Ok(()));
        let bad = [done(2, 5), done(3, 6), done(2, 7)];
        assert!(check(&holds, &bad).unwrap_err().contains("accepted after"));
    }

    #[test]
    fn tokens_that_go_back_or_are_shared_are_found() {
        let back = [hold(5, 0, 10), hold(4, 11, 20)];
        assert!(check(&back, &[]).unwrap_err().contains("was over"));
        let shared = [hold(5, 0, 10), hold(5, 11, 20)];
        assert!(check(&shared, &[]).unwrap_err().contains("one token"));
    }

    #[test]
    fn observers_see_leaders_in_their_order() {
        let seen = |called: u64, answered: u64, token: i64| Observed {
            called,
            answered,
            token,
        };
        let good = [seen(0, 2, 5), seen(1, 9, 5), seen(3, 4, 8)];
        assert_eq!(
            check_observed(&good),
            Ok(()),
            "a slow look may be of earlier"
        );
        let bad = [seen(0, 2, 5), seen(3, 4, 8), seen(5, 6, 5)];
        assert!(check_observed(&bad).unwrap_err().contains("after 8"));
    }

    #[test]
    fn a_counter_is_what_was_acknowledged_or_open() {
        let counter = |found| Counter {
            acknowledged: 5,
            open: 1,
            found,
        };
        assert_eq!(check_counter(&counter(5)), Ok(()));
        assert_eq!(check_counter(&counter(6)), Ok(()));
        assert!(check_counter(&counter(4)).is_err(), "one was overwritten");
        assert!(check_counter(&counter(7)).is_err(), "one counts twice");
        assert_eq!(counter(3).lost(), 2);
    }
}
