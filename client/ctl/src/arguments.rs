//! Ranges, ids and lines of words, read with etcdctl's error texts.

use crate::failure::{Failure, STATUS_FEATURE, STATUS_INPUT};
use crate::output::{quote, unquote_prefix};

/// The range that `--prefix`, `--from-key` or a second argument describes.
pub(crate) fn range(
    key: Vec<u8>,
    end: Option<Vec<u8>>,
    prefix: bool,
    from_key: bool,
) -> (bytes::Bytes, bytes::Bytes) {
    let all = bytes::Bytes::from_static(b"\0");
    let start = match key.is_empty() && (prefix || from_key) {
        true => all.clone(),
        false => key.clone().into(),
    };
    let end = match (prefix, from_key) {
        (true, _) if !key.is_empty() => quoin_client::prefix_end(&key),
        (true, _) | (_, true) => all,
        _ => end.unwrap_or_default().into(),
    };
    (start, end)
}

/// A lease id in hexadecimal.
pub(crate) fn lease_id(text: &str) -> Result<i64, String> {
    i64::from_str_radix(text, 16).map_err(|error| parse_error("ParseInt", text, &error))
}

/// A member id in hexadecimal.
pub(crate) fn member_id(text: &str) -> Result<u64, Failure> {
    u64::from_str_radix(text, 16).map_err(|error| {
        let reason = parse_error("ParseUint", text, &error);
        Failure::arguments(format!("bad member ID arg ({reason}), expecting ID in Hex"))
    })
}

/// A number that cannot be read, in etcdctl's words.
pub(crate) fn parse_error(parser: &str, text: &str, error: &std::num::ParseIntError) -> String {
    use std::num::IntErrorKind;

    let reason = match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
        _ => "invalid syntax",
    };
    format!(
        "strconv.{parser}: parsing {}: {reason}",
        quote(text.as_bytes())
    )
}

/// Refuses two flags together.
pub(crate) fn exclusive(both: bool, first: &str, second: &str) -> Result<(), Failure> {
    match both {
        true => Err(Failure::arguments(format!(
            "`--{first}` and `--{second}` cannot be set at the same time, choose one"
        ))),
        false => Ok(()),
    }
}

/// Value of `--consistency`.
pub(crate) fn serializable(text: &str) -> Result<bool, Failure> {
    match text {
        "s" => Ok(true),
        "l" => Ok(false),
        _ => {
            let text = quote(text.as_bytes());
            Err(Failure::new(
                STATUS_FEATURE,
                format!("unknown consistency flag {text}"),
            ))
        }
    }
}

/// Words separated by spaces; `'...'` is taken as it is, `"..."` with escapes.
pub(crate) fn split(line: &str) -> Result<Vec<Vec<u8>>, Failure> {
    let mut words = Vec::new();
    let mut rest = line;
    while let Some(first) = rest.chars().next() {
        let skipped = &rest[first.len_utf8()..];
        rest = match first {
            _ if first.is_whitespace() => skipped,
            '\'' => match skipped.split_once('\'') {
                Some((word, after)) => {
                    words.push(word.as_bytes().to_vec());
                    after
                }
                None => skipped,
            },
            '"' => match quoted_end(skipped) {
                Some(end) => {
                    let (word, _) =
                        unquote_prefix(rest).ok_or_else(|| input("invalid quoted string"))?;
                    words.push(word);
                    &skipped[end..]
                }
                None => skipped,
            },
            _ => {
                let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
                words.push(rest.as_bytes()[..end].to_vec());
                &rest[end..]
            }
        };
    }
    Ok(words)
}

/// Index after the quote that ends a string whose first quote is gone.
fn quoted_end(text: &str) -> Option<usize> {
    let mut escaped = false;
    for (index, character) in text.char_indices() {
        match character {
            '"' if !escaped => return Some(index + 1),
            '\\' => escaped = !escaped,
            _ => escaped = false,
        }
    }
    None
}

pub(crate) fn input(text: impl Into<String>) -> Failure {
    Failure::new(STATUS_INPUT, text)
}
