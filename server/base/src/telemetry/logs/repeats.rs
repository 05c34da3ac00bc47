//! Sums up lines that repeat for as long as a fault lasts.
//!
//! Two lines are repeats if level, message, subject (peer, member, user, path) and error are
//! equal; without an error, all fields are compared. Digits outside the subject are ignored,
//! because durations, ports and counts vary. The first three lines are written. After that,
//! one line per interval is written, and its field `suppressed` counts those left out.
//!
//! There is no timer: when repeats stop, their summary precedes the next line of any kind
//! that is logged after the interval.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::line::{Context, Line};

/// A line with its level, time and caller.
pub(super) type Entry = (Line, Context<'static>);

/// The lines seen in the last interval, by the hash of what makes them repeats.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    series: HashMap<u64, Series>,
    swept: Option<Instant>,
}

#[derive(Debug)]
struct Series {
    /// Start of the current interval.
    since: Instant,
    written_count: u32,
    /// The newest line that was left out, and how many were, itself included.
    held: Option<(Entry, u64)>,
}

impl Repeats {
    /// Returns the entry if it is to be written now.
    pub(super) fn admit(&mut self, entry: Entry, now: Instant) -> Option<Entry> {
        let key = key(&entry);
        if self.series.len() >= SERIES_MAX && !self.series.contains_key(&key) {
            return Some(entry);
        }
        let series = self.series.entry(key).or_insert(Series {
            since: now,
            written_count: 0,
            held: None,
        });
        if series.written_count < FIRST_COUNT {
            series.written_count += 1;
            return Some(entry);
        }
        let (mut line, context) = entry;
        let earlier = series.held.take().map_or(0, |(_, count)| count);
        let count = earlier + line.take_suppressed() + 1;
        series.held = Some(((line, context), count));
        None
    }

    /// The summaries of intervals that have ended. Forgets series that have stopped.
    pub(super) fn summaries(&mut self, now: Instant) -> Vec<Entry> {
        let mut due = Vec::new();
        if self.swept.is_some_and(|swept| now < swept + SWEEP_PAUSE) {
            return due;
        }
        self.swept = Some(now);
        self.series.retain(|_, series| {
            if now < series.since + INTERVAL {
                return true;
            }
            let Some(((mut line, context), count)) = series.held.take() else {
                return false;
            };
            line.set_suppressed(count - 1);
            due.push((line, context));
            // A series that was last due long ago has stopped.
            now < std::mem::replace(&mut series.since, now) + INTERVAL * 2
        });
        due
    }
}

fn key((line, context): &Entry) -> u64 {
    let mut hasher = DefaultHasher::new();
    (context.level, &line.message).hash(&mut hasher);
    let is_error = |name: &str| matches!(name, "error" | "reason");
    let has_error = line.fields.iter().any(|(name, _)| is_error(name));
    for (name, value) in &line.fields {
        if SUBJECTS.iter().any(|subject| name.ends_with(subject)) {
            value.to_string().hash(&mut hasher);
        } else if (is_error(name) || !has_error) && !matches!(value, Value::Number(_)) {
            let text = value.to_string();
            // The unit of a duration changes with its digits.
            if !is_duration(&text) {
                let letters = text.bytes().filter(|byte| !byte.is_ascii_digit());
                letters.for_each(|byte| hasher.write_u8(byte));
            }
        }
    }
    hasher.finish()
}

/// Whether JSON text is a string such as `"1.5ms"`.
fn is_duration(json: &str) -> bool {
    let number = json.trim_matches('"').strip_suffix('s');
    let number = number.map(|text| text.trim_end_matches(['m', '\u{b5}', 'n']));
    number.is_some_and(|number| number.parse::<f64>().is_ok())
}

/// Endings of the names of fields that say whom or what a line is about.
const SUBJECTS: [&str; 5] = ["peer", "peer-id", "member-id", "user-name", "path"];
/// Lines of a series that are written before summing starts.
const FIRST_COUNT: u32 = 3;
/// Time between two summaries of a series.
const INTERVAL: Duration = Duration::from_secs(30);
/// Shortest time between two passes over all series.
const SWEEP_PAUSE: Duration = Duration::from_secs(1);
/// Series kept at once; lines of further ones are written unsummed.
const SERIES_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use serde_json::json;

    use super::*;

    fn entry(fields: &Value) -> Entry {
        let mut line = Line::default();
        line.fields.extend(fields.as_object().unwrap().clone());
        let context = Context {
            level: "warn",
            time: SystemTime::UNIX_EPOCH,
            file: "",
            line_number: 0,
        };
        (line, context)
    }

    #[test]
    fn a_minute_of_repeats_takes_five_lines_that_count_them_all() {
        let (mut repeats, began) = (Repeats::default(), Instant::now());
        let mut written = Vec::new();
        for number in 0..6000 {
            let now = began + Duration::from_millis(number * 10);
            written.extend(repeats.summaries(now));
            let fields = json!({"error": format!("port {number}"), "suppressed": 1});
            written.extend(repeats.admit(entry(&fields), now));
        }
        let later = began + Duration::from_secs(600);
        written.extend(repeats.summaries(later));
        let counts = written
            .iter_mut()
            .map(|(line, _)| line.take_suppressed() + 1);
        assert_eq!(counts.collect::<Vec<_>>(), [2, 2, 2, 5994, 6000]);
        assert!(repeats.series.is_empty());
    }

    #[test]
    fn subjects_and_errors_tell_lines_apart() {
        let same = |one: Value, other: Value| key(&entry(&one)) == key(&entry(&other));
        assert!(!same(json!({"peer-id": "1"}), json!({"peer-id": "2"})));
        assert!(!same(json!({"error": "full"}), json!({"error": "gone"})));
        assert!(!same(json!({"flag": "one"}), json!({"flag": "other"})));
        assert!(same(json!({"took": "900ms"}), json!({"took": "1.1s"})));
        assert!(same(
            json!({"error": "timeout", "key": "a"}),
            json!({"error": "timeout", "key": "b"})
        ));
    }
}
