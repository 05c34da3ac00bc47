//! Pairs of horizontal bars as SVG. Bars begin at zero, and a line marks the range of the rounds.

use std::fmt::{Result, Write};

use super::svg::{self, COLOURS, LEGEND, escape};
use super::text::with_commas;
use crate::compare::statistics::Spread;

/// Places and sizes, in pixels.
const TEXT_LEFT: f64 = 20.0;
const BAR_LEFT: f64 = 180.0;
const BAR_LENGTH_MAX: f64 = 560.0;
const BAR_HEIGHT: f64 = 14.0;
const PAIR_HEIGHT: f64 = 36.0;
const TITLE_HEIGHT: f64 = 28.0;

/// Bars that share a title and a scale.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) title: String,
    pub(crate) unit: &'static str,
    /// A label, with the figures of the other system and of Quoin.
    pub(crate) pairs: Vec<(&'static str, [Option<Spread>; 2])>,
}

/// `names` are those of the other system, which may be empty, and of Quoin.
pub(crate) fn render(names: &[String; 2], groups: &[Group], caption: &str) -> String {
    let (mut body, mut top) = (String::new(), LEGEND);
    for group in groups {
        // Writing to a String cannot fail.
        let _written = draw(&mut body, group, top);
        top += TITLE_HEIGHT + PAIR_HEIGHT * group.pairs.len() as f64;
    }
    let key = "Bars are medians, and each group has its own scale. Black lines span the rounds.";
    for line in [key, caption] {
        top += 16.0;
        let _written = text(&mut body, (TEXT_LEFT, top), "fill=\"#555\"", line);
    }
    svg::close(svg::page(names, top + 14.0) + &body)
}

fn draw(svg: &mut String, group: &Group, mut top: f64) -> Result {
    let (plain, bold) = ("font-size=\"12\"", "font-size=\"13\" font-weight=\"bold\"");
    text(svg, (TEXT_LEFT, top + 20.0), bold, &group.title)?;
    top += TITLE_HEIGHT;
    let spreads = group.pairs.iter().flat_map(|(_, it)| it.iter().flatten());
    let most = spreads.map(|it| it.max).fold(f64::MIN_POSITIVE, f64::max);
    for (label, pair) in &group.pairs {
        text(svg, (TEXT_LEFT, top + BAR_HEIGHT + 4.0), plain, label)?;
        let tops = [top, top + BAR_HEIGHT + 1.0];
        for ((spread, colour), y) in pair.iter().zip(COLOURS).zip(tops) {
            let Some(Spread { median, min, max }) = *spread else {
                continue;
            };
            let [end, from, to] =
                [median, min, max].map(|it| BAR_LEFT + it / most * BAR_LENGTH_MAX);
            let (width, middle) = (end - BAR_LEFT, y + BAR_HEIGHT / 2.0);
            writeln!(
                svg,
                "<rect x=\"{BAR_LEFT}\" y=\"{y}\" width=\"{width:.1}\" height=\"{BAR_HEIGHT}\" \
                 fill=\"{colour}\"/>\n<path d=\"M{from:.1} {middle}H{to:.1}\" stroke=\"black\"/>"
            )?;
            let figure = format!("{} {}", with_commas(median), group.unit);
            text(svg, (to + 6.0, middle + 4.0), plain, &figure)?;
        }
        top += PAIR_HEIGHT;
    }
    Ok(())
}

fn text(svg: &mut String, (x, y): (f64, f64), style: &str, text: &str) -> Result {
    let text = escape(text);
    writeln!(svg, "<text x=\"{x:.1}\" y=\"{y}\" {style}>{text}</text>")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_proportional_and_have_their_unit() {
        let group = Group {
            title: String::new(),
            unit: "ms",
            pairs: vec![("", [Spread::of(&[500.0, 2e3]), Spread::of(&[125.0])])],
        };
        let svg = render(&Default::default(), &[group], "");
        for part in [
            "width=\"350.0\"",
            "width=\"35.0\"",
            "H740.0",
            ">1,250 ms<",
            ">125 ms<",
        ] {
            assert!(svg.contains(part), "{part}: {svg}");
        }
    }
}
