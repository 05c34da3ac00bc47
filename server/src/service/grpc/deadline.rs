//! The deadline of a call, from its `grpc-timeout` header. Source: gRPC over HTTP/2.

use std::{pin::Pin, time::Duration};

use http::HeaderValue;
use tokio::time::Instant;
use tonic::Status;

use crate::service::status;

/// Digits that the protocol allows in a timeout.
const DIGITS_MAX: usize = 8;

/// The instant at which a call that arrives now with this header has timed out.
///
/// # Errors
/// The header is not up to eight digits followed by a unit.
pub(crate) fn from_header(header: &HeaderValue) -> Result<Option<Instant>, Status> {
    let text = header.as_bytes();
    let timeout = parse_strict(text).ok_or_else(|| status::malformed_timeout(text))?;
    // A timeout beyond the clock's range never fires.
    Ok(Instant::now().checked_add(timeout))
}

/// Runs `call` until its deadline. A write that is cut off may still take effect.
///
/// # Errors
/// The call's own, or the deadline passed. A call that arrives too late is not started.
pub(crate) async fn enforce<T>(
    deadline: Option<Instant>,
    call: Pin<&mut impl Future<Output = Result<T, Status>>>,
) -> Result<T, Status> {
    match deadline {
        None => call.await,
        Some(deadline) if deadline <= Instant::now() => Err(status::deadline_exceeded()),
        Some(deadline) => {
            let result = tokio::time::timeout_at(deadline, call).await;
            result.unwrap_or_else(|_elapsed| Err(status::deadline_exceeded()))
        }
    }
}

/// A count and a unit. The JSON gateway takes counts of any length, as etcd's does.
pub(crate) fn parse(text: &str) -> Option<Duration> {
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 = count.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count.saturating_mul(3600)),
        "M" => Duration::from_secs(count.saturating_mul(60)),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

/// As [`parse`], with the protocol's limits: no sign, and up to eight digits.
fn parse_strict(text: &[u8]) -> Option<Duration> {
    if text.len() > DIGITS_MAX + 1 || text.starts_with(b"+") {
        return None;
    }
    parse(std::str::from_utf8(text).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_up_to_eight_digits_and_a_unit() {
        for (text, nanoseconds) in [
            ("2H", 7_200_000_000_000),
            ("2M", 120_000_000_000),
            ("2S", 2_000_000_000),
            ("2m", 2_000_000),
            ("2u", 2_000),
            ("99999999n", 99_999_999),
            ("0S", 0),
        ] {
            let expected = Duration::from_nanos(nanoseconds);
            assert_eq!(parse_strict(text.as_bytes()), Some(expected), "{text}");
        }
        for text in ["", "S", "5", "5s", "-5S", "+5S", "1.5S", "123456789n"] {
            assert_eq!(parse_strict(text.as_bytes()), None, "{text}");
        }
    }
}
