//! Turns a time into a state, from stamps whose clocks may have been wrong.
//!
//! Only positions order a history. Where time runs backwards along them, either the earlier clock
//! was ahead or the later one behind, and the stamps cannot tell which. A time whose state depends
//! on the answer is refused.

use tokio::time::Instant;

/// Milliseconds by which a stamp may precede an earlier one, as the clocks of two leaders differ.
pub const SKEW_MAX: i64 = 10_000;

/// Milliseconds by which a stamp may precede the mark of its position, since each has its tick.
pub const TICKS_APART_MAX: i64 = 2000;

/// Milliseconds for which a cluster keeps at least one time mark of each hour with writes.
pub const MARKS_AGE_MAX: i64 = 90 * 24 * 3_600_000;

/// A stamp that is out of order by more than these milliseconds is from an unset clock.
pub const ERROR_MAX: i64 = 30 * 24 * 3_600_000;

/// A time has two readings, because a clock went back between these positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ambiguous<P> {
    /// The state if the clock was right before it went back.
    pub earlier: P,
    /// The latest possible state if the clock was right afterwards.
    pub later: P,
}

/// Notices that the wall clock went back between two stamps, also if it has since passed the first.
#[derive(Debug, Default)]
pub struct JumpDetector {
    last: Option<(Instant, i64)>,
}

impl std::fmt::Display for Ambiguous<i64> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { earlier, later } = self;
        write!(
            out,
            "a leader's clock went back, so that time is revision {earlier} if the clock was right \
             before, and up to {later} if it was right afterwards; give a revision"
        )
    }
}

impl JumpDetector {
    /// Takes the time of a new stamp. After a jump back, returns the time without that jump.
    pub fn observe(&mut self, time: i64) -> Option<i64> {
        let unjumped = self.unjumped(time);
        self.last = Some((Instant::now(), time));
        unjumped
    }

    /// Takes a jump back to `time` for a correction, if it is as long as the last stamp was ahead
    /// of the `reference` that another clock gave for it. A late stamp alone proves nothing.
    pub fn excuse(&mut self, time: i64, reference: impl FnOnce() -> i64) {
        if let (Some(unjumped), Some((_, last))) = (self.unjumped(time), self.last)
            && (last.saturating_sub(reference())).abs_diff(unjumped.saturating_sub(time))
                <= TICKS_APART_MAX.unsigned_abs()
        {
            self.observe(time);
        }
    }

    fn unjumped(&self, time: i64) -> Option<i64> {
        let (instant, last) = self.last?;
        let expected = last.saturating_add(i64::try_from(instant.elapsed().as_millis()).ok()?);
        (expected.saturating_sub(time) > SKEW_MAX).then_some(expected)
    }
}

/// The time at the `earlier` instant, by a clock that shows `time` at `instant`.
pub fn time_at(earlier: Instant, (time, instant): (i64, Instant)) -> i64 {
    let between = instant.saturating_duration_since(earlier).as_millis();
    time.saturating_sub(i64::try_from(between).unwrap_or(i64::MAX))
}

/// The last of `stamps` that is known by `time`. Each pairs a position with a time at which it had
/// been reached, in milliseconds since 1970, and they ascend by position.
///
/// # Errors
/// The stamps around `time` contradict each other.
pub fn last_by<P: Copy + Ord>(
    stamps: &[(P, i64)],
    time: i64,
) -> Result<Option<(P, i64)>, Ambiguous<P>> {
    debug_assert!(stamps.is_sorted_by_key(|(position, _)| *position));
    let Some(latest) = stamps.iter().map(|it| it.1).filter(|it| *it <= time).max() else {
        return Ok(None);
    };
    let all = stamps;
    let plausible = latest.saturating_sub(ERROR_MAX)..=time.saturating_add(ERROR_MAX);
    let mut stamps = Vec::from_iter(stamps.iter().filter(|it| plausible.contains(&it.1)));
    while stamps.pop_if(|it| it.1 > time).is_some() {}
    let (Some(&first), Some(&&(later, last_time))) = (stamps.first(), stamps.last()) else {
        return Ok(None);
    };
    let known = stamps.iter().copied().take_while(|it| it.1 <= time);
    let earlier = known.clone().max_by_key(|it| it.1).unwrap_or(first).0;
    // The clock has jumped back across `time`, or has not yet made up for a jump before it.
    let mut peak = i64::MIN;
    let is_crossed = stamps.iter().any(|it| {
        peak = peak.max(it.1);
        (it.1..peak).contains(&time) && peak.saturating_sub(it.1) > SKEW_MAX
    });
    let runs_back = is_crossed || peak > last_time.saturating_add(SKEW_MAX);
    if runs_back && earlier != later {
        return Err(Ambiguous { earlier, later });
    }
    let rest = &all[all.partition_point(|it| it.0 <= later)..];
    match last_misdated(rest, time).filter(|_| last_time < time) {
        Some(later) => Err(Ambiguous { earlier, later }),
        None => Ok(known.last().copied()),
    }
}

/// If a later stamp shows that the first position of `rest` may be stamped too late, the last
/// position before that stamp. Any of those may have been reached before `time`.
fn last_misdated<P: Copy + Ord>(rest: &[(P, i64)], time: i64) -> Option<P> {
    let first = rest.chunk_by(|one, other| one.0 == other.0).next()?;
    let corrected = time..first.iter().map(|it| it.1).min()?.saturating_sub(SKEW_MAX);
    let witness = rest.iter().find(|it| corrected.contains(&it.1))?;
    rest.iter().map(|it| it.0).rfind(|it| *it < witness.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Position `n` has the `n`th of `seconds`, from 1.
    fn at(seconds: &[i64], second: i64) -> Result<Option<u8>, (u8, u8)> {
        let stamps = Vec::from_iter((1..).zip(seconds.iter().map(|it| it * 1000)));
        let found = last_by(&stamps, second * 1000).map_err(|it| (it.earlier, it.later))?;
        Ok(found.map(|(position, _)| position))
    }

    #[test]
    fn only_times_that_a_wrong_clock_touches_are_refused() {
        let behind = [100, 1000, 1004, 410, 1020];
        assert_eq!(at(&behind, 99), Ok(None));
        assert_eq!(at(&behind, 100), Ok(Some(1)));
        assert_eq!(at(&behind, 400), Err((1, 3)));
        assert_eq!(at(&[100, 405, 1000, 410], 400), Ok(Some(1)));
        assert_eq!(at(&behind, 1002), Err((2, 4)));
        assert_eq!(at(&behind, 1010), Err((3, 4)));
        assert_eq!(at(&behind, 1020), Ok(Some(5)));
        let ahead = [100, 900, 200, 1000];
        assert_eq!(at(&ahead, 150), Err((1, 2)));
        assert_eq!(at(&ahead, 300), Err((1, 3)));
        assert_eq!(at(&ahead, 1000), Ok(Some(4)));
    }

    #[test]
    fn a_time_just_before_a_jump_is_refused_once_it_has_occurred_again() {
        assert_eq!(at(&[60, 95, 100, 61, 95, 110], 96), Err((2, 5)));
        assert_eq!(at(&[60, 95, 100, 61, 95, 110], 110), Ok(Some(6)));
    }

    #[test]
    fn skew_and_unset_clocks_never_give_a_later_state() {
        assert_eq!(at(&[100, 205, 200], 202), Ok(Some(1)));
        assert_eq!(at(&[100, 205, 200], 205), Ok(Some(3)));
        let year = 365 * 86_400;
        assert_eq!(at(&[100, year, 200, 300, -year], 250), Ok(Some(3)));
        assert_eq!(at(&[100, year, 200], 150), Err((1, 2)));
    }

    #[test]
    fn a_jump_back_is_reported_once() {
        let mut clock = JumpDetector::default();
        assert_eq!(clock.observe(900_000), None);
        assert!(clock.observe(300_000) >= Some(900_000));
        assert_eq!(clock.observe(400_000), None);
    }
}
