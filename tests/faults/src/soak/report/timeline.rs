//! Who asked what when, and what was broken then: a lane per client, a bar per fault.

use std::collections::BTreeMap;

use super::{
    super::{
        recorder::{Call, How},
        round::Outcome,
    },
    picture::{LEFT, MARGIN, Picture},
};

/// Calls drawn at most: more would hide each other. All that failed are drawn.
const CALLS_MAX: usize = 8000;

/// Height of a lane, in pixels.
const LANE: f64 = 13.0;

/// Calls that change nothing.
const READS: [&str; 5] = ["read", "list", "look", "observe", "acquire"];

/// Draws it.
pub(super) fn draw(outcome: &Outcome) -> String {
    let mut clients: BTreeMap<u32, f64> = outcome.calls.iter().map(|it| (it.client, 0.0)).collect();
    let mut y = MARGIN + LANE;
    for lane in clients.values_mut() {
        *lane = y;
        y += LANE;
    }
    let faults_from = y + LANE;
    let height = faults_from + outcome.spans.len() as f64 * LANE + MARGIN + 10.0;
    let mut picture = Picture::new(outcome, height);
    picture.text(
        LEFT,
        14.0,
        "calls of each client: green reads, blue changes, red without a good end; faults below",
    );
    picture.shade(&outcome.spans);
    for (client, y) in &clients {
        let name = format!("client {client}");
        picture.text(4.0, y + 3.0, &name);
    }
    let step = outcome.calls.len().div_ceil(CALLS_MAX).max(1);
    for (number, call) in outcome.calls.iter().enumerate() {
        let is_drawn = number.is_multiple_of(step) || call.how != How::Answered;
        if let Some(y) = clients.get(&call.client).filter(|_| is_drawn) {
            segment(&mut picture, call, *y);
        }
    }
    for (row, span) in outcome.spans.iter().enumerate() {
        let y = faults_from + row as f64 * LANE;
        let (from, to) = (picture.x(span.from), picture.x(span.to));
        let width = (to - from).max(2.0);
        picture.add(format_args!(
            "<rect class=\"bar\" x=\"{from:.1}\" y=\"{:.1}\" width=\"{width:.1}\" height=\"8\"/>",
            y - 4.0
        ));
        let label = format!("{} {}", span.fault, span.whom);
        picture.text(from + width + 4.0, y + 4.0, &label);
    }
    picture.done()
}

fn segment(picture: &mut Picture, call: &Call, y: f64) {
    let class = match call.how {
        How::Answered if READS.contains(&call.what) => "read",
        How::Answered => "change",
        How::Refused | How::Open => "failed",
    };
    let (from, to) = (picture.x(call.called), picture.x(call.ended));
    let to = to.max(from + 0.8);
    picture.add(format_args!(
        "<path class=\"{class}\" d=\"M{from:.1} {y:.0}H{to:.1}\" stroke-width=\"5\"/>"
    ));
}
