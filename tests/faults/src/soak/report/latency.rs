//! Time to answer over time: the median, the 99th percentile and the worst of each
//! slice, and how many calls failed in it, with faults shaded.

use super::{
    super::{
        recorder::{Call, How},
        round::Outcome,
    },
    picture::{LEFT, MARGIN, Picture, WIDTH},
};

/// Height of the picture, in pixels.
const HEIGHT: f64 = 340.0;

/// Slices.
const SLICES: usize = 120;

/// Latencies that the picture spans, in nanoseconds.
const FASTEST: f64 = 1e5;
const SLOWEST: f64 = 1e10;

/// What a slice of time came to, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Slice {
    /// Half of the answers took no longer.
    pub(super) median: u64,
    /// All but a hundredth took no longer.
    pub(super) p99: u64,
    /// The slowest.
    pub(super) worst: u64,
    /// Calls without an answer.
    pub(super) failed: usize,
    /// Calls with one.
    pub(super) answered: usize,
}

/// `count` slices of equal length up to `end`.
pub(super) fn slices(calls: &[Call], end: u64, count: usize) -> Vec<Slice> {
    let mut times: Vec<Vec<u64>> = vec![Vec::new(); count];
    let mut slices = vec![Slice::default(); count];
    for call in calls {
        let at = u128::from(call.called) * count as u128 / u128::from(end.max(1));
        let at = usize::try_from(at)
            .unwrap_or(usize::MAX)
            .min(count.saturating_sub(1));
        let (Some(times), Some(slice)) = (times.get_mut(at), slices.get_mut(at)) else {
            continue;
        };
        if call.how == How::Answered {
            times.push(call.ended.saturating_sub(call.called));
        } else {
            slice.failed += 1;
        }
    }
    for (times, slice) in times.iter_mut().zip(&mut slices) {
        times.sort_unstable();
        let at = |share: f64| {
            let place = (times.len() as f64 * share).ceil() as usize;
            times
                .get(place.saturating_sub(1))
                .copied()
                .unwrap_or_default()
        };
        slice.answered = times.len();
        (slice.median, slice.p99, slice.worst) = (at(0.5), at(0.99), at(1.0));
    }
    slices
}

/// Draws it.
pub(super) fn draw(outcome: &Outcome) -> String {
    let mut picture = Picture::new(outcome, HEIGHT);
    picture.text(
        LEFT,
        14.0,
        "time to answer: blue the median, orange the 99th percentile, violet the slowest; red \
         marks: calls without an answer; faults shaded",
    );
    picture.shade(&outcome.spans);
    for (decade, name) in (5..).zip(["0.1 ms", "1 ms", "10 ms", "100 ms", "1 s", "10 s"]) {
        let y = y(10_u64.pow(decade));
        let right = WIDTH - MARGIN;
        picture.add(format_args!(
            "<line class=\"grid\" x1=\"{LEFT}\" x2=\"{right}\" y1=\"{y:.1}\" y2=\"{y:.1}\"/>"
        ));
        picture.text(4.0, y + 4.0, name);
    }
    let end = picture.end();
    let slices = slices(&outcome.calls, end, SLICES);
    let x = |slice: usize| (slice as u64 * 2 + 1) * end / (2 * SLICES as u64);
    for (class, of) in [
        ("fast", (|slice| slice.median) as fn(&Slice) -> u64),
        ("slow", |slice| slice.p99),
    ] {
        let answered = slices
            .iter()
            .enumerate()
            .filter(|(_, slice)| slice.answered > 0);
        let points = answered
            .map(|(number, slice)| format!("{:.1},{:.1}", picture.x(x(number)), y(of(slice))));
        let points = points.collect::<Vec<_>>().join(" ");
        picture.add(format_args!(
            "<polyline class=\"{class}\" points=\"{points}\"/>"
        ));
    }
    for (number, slice) in slices.iter().enumerate() {
        let x = picture.x(x(number));
        if slice.answered > 0 {
            let y = y(slice.worst);
            picture.add(format_args!(
                "<circle class=\"worst\" cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"1.8\"/>"
            ));
        }
        if slice.failed > 0 {
            let height = 4.0 + 8.0 * (slice.failed as f64).log10();
            picture.add(format_args!(
                "<path class=\"failed\" d=\"M{x:.1} {MARGIN}v{height:.1}\" stroke-width=\"3\">\
                 <title>{} without an answer</title></path>",
                slice.failed
            ));
        }
    }
    picture.done()
}

fn y(nanoseconds: u64) -> f64 {
    let share = (nanoseconds as f64).clamp(FASTEST, SLOWEST) / FASTEST;
    let share = share.log10() / (SLOWEST / FASTEST).log10();
    HEIGHT - MARGIN - share * (HEIGHT - 2.0 * MARGIN - 16.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_have_their_calls() {
        let call = |called: u64, took: u64, how| Call {
            client: 0,
            what: "read",
            called,
            ended: called + took,
            how,
        };
        let mut calls: Vec<_> = (1..=100).map(|took| call(0, took, How::Answered)).collect();
        calls.push(call(60, 7, How::Open));
        calls.push(call(100, 9, How::Answered));
        let [first, second] = slices(&calls, 100, 2)[..] else {
            panic!("two slices");
        };
        assert_eq!((first.median, first.p99, first.worst), (50, 99, 100));
        assert_eq!((first.answered, first.failed), (100, 0));
        assert_eq!((second.worst, second.answered, second.failed), (9, 1, 1));
        assert_eq!(slices(&[], 0, 1), [Slice::default()]);
    }
}
