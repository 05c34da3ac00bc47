//! What both pictures have in common: size, colours for light and dark, the axis of
//! time, and faults shaded behind everything.

use std::fmt::Write;

use super::super::{nemesis::Span, round::Outcome};

/// Width of a picture, in pixels.
pub(super) const WIDTH: f64 = 1000.0;

/// Room at the left for names.
pub(super) const LEFT: f64 = 70.0;

/// Room at the other sides.
pub(super) const MARGIN: f64 = 24.0;

/// Classes are used by both pictures; whoever reads them at night sees them too.
const STYLE: &str = "<style>\
text{font:11px sans-serif;fill:#333}.grid{stroke:#ddd}.page{fill:#fff}\
.fault{fill:#d62728;fill-opacity:.13}.read{stroke:#2a9d4a}.change{stroke:#1f77b4}\
.failed{stroke:#d62728}.fast{stroke:#1f77b4}.slow{stroke:#e08214}.worst{fill:#8856a7}\
.bar{fill:#d62728;fill-opacity:.55}polyline{fill:none;stroke-width:1.5}\
@media(prefers-color-scheme:dark){text{fill:#ccc}.grid{stroke:#444}.page{fill:#16181c}\
.fault{fill:#ff6b6b;fill-opacity:.18}.read{stroke:#5fd38a}.change,.fast{stroke:#6cb6ff}\
.failed{stroke:#ff6b6b}.slow{stroke:#ffb454}.worst{fill:#c9a0ff}.bar{fill:#ff6b6b}}\
</style>\n";

/// A picture under construction.
#[derive(Debug)]
pub(super) struct Picture {
    svg: String,
    height: f64,
    /// The end of the round, in nanoseconds.
    end: f64,
}

impl Picture {
    /// An empty one of a round.
    pub(super) fn new(outcome: &Outcome, height: f64) -> Self {
        let ends = outcome.calls.iter().map(|call| call.ended);
        let end = ends.chain(outcome.spans.iter().map(|span| span.to)).max();
        let svg = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\">\n{STYLE}\
             <rect class=\"page\" width=\"{WIDTH}\" height=\"{height}\"/>\n"
        );
        let mut picture = Self {
            svg,
            height,
            end: end.unwrap_or(1).max(1) as f64,
        };
        picture.seconds();
        picture
    }

    /// Where a moment is.
    pub(super) fn x(&self, at: u64) -> f64 {
        LEFT + at as f64 / self.end * (WIDTH - LEFT - MARGIN)
    }

    /// The end of the round, in nanoseconds.
    pub(super) fn end(&self) -> u64 {
        self.end as u64
    }

    /// Adds a shape.
    pub(super) fn add(&mut self, shape: std::fmt::Arguments<'_>) {
        // Writing to a text does not fail.
        let _ = self.svg.write_fmt(shape);
        self.svg.push('\n');
    }

    /// Shades faults.
    pub(super) fn shade(&mut self, spans: &[Span]) {
        for span in spans {
            let (from, to) = (self.x(span.from), self.x(span.to));
            let (width, height) = ((to - from).max(1.5), self.height - 2.0 * MARGIN);
            self.add(format_args!(
                "<rect class=\"fault\" x=\"{from:.1}\" y=\"{MARGIN}\" width=\"{width:.1}\" \
                 height=\"{height:.1}\"><title>{} {}</title></rect>",
                span.fault, span.whom
            ));
        }
    }

    /// A text.
    pub(super) fn text(&mut self, x: f64, y: f64, text: &str) {
        self.add(format_args!(
            "<text x=\"{x:.1}\" y=\"{y:.1}\">{text}</text>"
        ));
    }

    fn seconds(&mut self) {
        let seconds = self.end / 1e9;
        let step = (seconds / 10.0).ceil().max(1.0);
        let mut at = 0.0;
        while at <= seconds {
            let (x, bottom) = (self.x((at * 1e9) as u64), self.height - MARGIN);
            self.add(format_args!(
                "<line class=\"grid\" x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{MARGIN}\" y2=\"{bottom}\"/>"
            ));
            self.text(x, bottom + 14.0, &format!("{at:.0} s"));
            at += step;
        }
    }

    /// The picture.
    pub(super) fn done(mut self) -> String {
        self.svg.push_str("</svg>\n");
        self.svg
    }
}
