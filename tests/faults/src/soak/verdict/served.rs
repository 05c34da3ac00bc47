//! While one member keeps taking writes, `quoin-client` must be served within five seconds.

use std::collections::BTreeMap;

use super::Verdict;
use crate::soak::recorder::{Call, How};
use crate::soak::workloads::embedded::{CONTROL, ROUTES, SERVICES};

const SECOND: u64 = 1_000_000_000;
const UNSERVED_MAX: u64 = 5 * SECOND;
/// A member with a longer pause between two of the control's writes has not kept serving.
const CONTROL_PAUSE_MAX: u64 = SECOND;

pub(super) fn judge(calls: &[Call], verdict: &mut Verdict) {
    let mut answers: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for call in calls.iter().filter(|it| it.how == How::Answered) {
        answers
            .entry((call.what, call.client))
            .or_default()
            .push(call.ended);
    }
    answers.values_mut().for_each(|times| times.sort_unstable());
    let controls = answers.iter().filter(|((what, _), _)| *what == CONTROL);
    let runs = controls.flat_map(|(_, times)| times.chunk_by(|a, b| b - a <= CONTROL_PAUSE_MAX));
    let serving = Vec::from_iter(runs.map(|run| (run[0], run[run.len() - 1])));
    for (client, route) in (0..).zip(ROUTES) {
        for what in SERVICES {
            let times = answers.get(&(what, client)).map_or(&[][..], Vec::as_slice);
            let Some((length, from)) = serving
                .iter()
                .filter_map(|it| longest_gap(*it, times))
                .max()
            else {
                return verdict
                    .violations
                    .push("no member served the control".to_owned());
            };
            let [seconds, from] = [length, from].map(|it| it as f64 / SECOND as f64);
            let line = format!(
                "by {route}: no {what} for {seconds:.1} s from {from:.1} s on, while a member served"
            );
            match length > UNSERVED_MAX {
                true => verdict.violations.push(line),
                false => verdict.notes.push(line),
            }
        }
    }
}

/// The length and the start of the longest part of a span that has none of `times`.
fn longest_gap((from, to): (u64, u64), times: &[u64]) -> Option<(u64, u64)> {
    let inside = times.iter().copied().filter(|it| (from..to).contains(it));
    let marks = Vec::from_iter([from].into_iter().chain(inside).chain([to]));
    marks
        .windows(2)
        .map(|pair| (pair[1] - pair[0], pair[0]))
        .max()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Everything is answered each second for 20 s, except for `silent` from 5 s up to `until`.
    fn violations_count(silent: &[&str], until: u64) -> usize {
        let (mut calls, mut verdict) = (Vec::new(), Verdict::default());
        for what in SERVICES.into_iter().chain([CONTROL]) {
            for second in (0..20).filter(|it| !silent.contains(&what) || !(6..until).contains(it)) {
                let (called, ended, how) = (0, second * SECOND, How::Answered);
                calls.extend([0, 1].map(|client| Call {
                    client,
                    what,
                    called,
                    ended,
                    how,
                }));
            }
        }
        judge(&calls, &mut verdict);
        verdict.violations.len()
    }

    #[test]
    fn only_a_long_silence_beside_a_serving_member_is_a_violation() {
        assert_eq!(violations_count(&["read"], 10), 0);
        assert_eq!(violations_count(&["read"], 11), ROUTES.len());
        assert_eq!(violations_count(&["change"], 99), ROUTES.len());
        assert_eq!(violations_count(&["read", CONTROL], 15), 0);
    }
}
