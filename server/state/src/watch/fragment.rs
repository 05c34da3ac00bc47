//! Splitting one large response into several.
//!
//! A watcher that asked for fragments never gets a response of the limit or
//! more, unless a single event is that large. Fragments repeat header and watch
//! id; all but the last are marked. A revision may be split.

use bytes::Bytes;
use prost::encoding::encoded_len_varint;

/// Bytes counted for what surrounds the events of a response: header, id,
/// flags. An upper bound of their encoding.
const HEAD_BYTES: usize = 64;

/// Whether a response with so many bytes of events stays below `limit_bytes`.
pub(super) fn fits(events_bytes: usize, limit_bytes: usize) -> bool {
    HEAD_BYTES + events_bytes < limit_bytes
}

/// Bytes of as many of the first `events` as fit into one response, and of at least one.
pub(super) fn first_run(events: &[Bytes], limit_bytes: usize) -> usize {
    let mut bytes = 0;
    for more in events.iter().map(encoded_bytes) {
        if bytes > 0 && !fits(bytes + more, limit_bytes) {
            break;
        }
        bytes += more;
    }
    bytes
}

/// Bytes of one event as a field of the response.
pub(super) fn encoded_bytes(event: &Bytes) -> usize {
    1 + encoded_len_varint(event.len() as u64) + event.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(events: &[usize], limit: usize) -> Vec<Vec<usize>> {
        let events: Vec<Bytes> = events.iter().map(|size| vec![0; *size].into()).collect();
        let (mut runs, mut left) = (Vec::new(), events.as_slice());
        while !left.is_empty() {
            let (mut run, mut bytes) = (Vec::new(), first_run(left, limit));
            while bytes > 0 {
                bytes -= encoded_bytes(&left[0]);
                run.push(left[0].len());
                left = &left[1..];
            }
            runs.push(run);
        }
        runs
    }

    #[test]
    fn a_small_response_stays_whole() {
        assert_eq!(sizes(&[10, 10], 1000), vec![vec![10, 10]]);
    }

    #[test]
    fn a_large_response_is_cut_below_the_limit() {
        assert_eq!(
            sizes(&[400, 400, 400], 1000),
            vec![vec![400, 400], vec![400]]
        );
        assert_eq!(
            sizes(&[900, 10, 10, 10], 970),
            vec![vec![900], vec![10, 10, 10]]
        );
    }

    #[test]
    fn one_event_is_never_cut() {
        assert_eq!(sizes(&[5000], 1000), vec![vec![5000]]);
        assert_eq!(
            sizes(&[10, 5000, 10], 1000),
            vec![vec![10], vec![5000], vec![10]]
        );
    }
}
