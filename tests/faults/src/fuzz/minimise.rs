//! Makes an input small that shows a finding.

use std::time::{Duration, Instant};

/// The smallest input found for which `is_same` holds, within so many calls of it and
/// that time. First pieces are left out, from halves down to bytes, then what is left is
/// made zero.
#[must_use]
pub fn smallest(
    input: &[u8],
    mut is_same: impl FnMut(&[u8]) -> bool,
    steps_max: usize,
    time_max: Duration,
) -> Vec<u8> {
    let mut best = input.to_vec();
    let (mut steps, began) = (0, Instant::now());
    let mut tries = |candidate: &[u8], best: &mut Vec<u8>| {
        steps += 1;
        if steps > steps_max || began.elapsed() > time_max {
            return None;
        }
        let is_better = is_same(candidate);
        if is_better {
            *best = candidate.to_vec();
        }
        Some(is_better)
    };
    let mut piece = best.len().div_ceil(2);
    while piece > 0 {
        // From the back: what stands in front decides how the rest is read.
        let mut end = best.len();
        while end > 0 {
            let start = end.saturating_sub(piece);
            let candidate = [&best[..start], best.get(end..).unwrap_or_default()].concat();
            if tries(&candidate, &mut best).is_none() {
                return best;
            }
            end = start.min(best.len());
        }
        piece /= 2;
    }
    for at in 0..best.len() {
        if best[at] == 0 {
            continue;
        }
        let mut candidate = best.clone();
        candidate[at] = 0;
        if tries(&candidate, &mut best).is_none() {
            return best;
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_matter_goes() {
        let mut input = vec![9; 1000];
        input[500..503].copy_from_slice(b"bad");
        let is_same = |input: &[u8]| input.windows(3).any(|three| three == b"bad");
        let small = smallest(&input, is_same, 10_000, Duration::from_secs(60));
        assert_eq!(small, b"bad");
        let none = smallest(&input, is_same, 0, Duration::from_secs(60));
        assert_eq!(none, input);
    }
}
