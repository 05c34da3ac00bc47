//! Lists that only grow: of all that were read, each is the beginning of the longest;
//! nothing is in twice, nothing that was acknowledged is missing, and what was read once
//! is not forgotten. Knows nothing of revisions.

use super::operation::Value;

/// One number that was added to a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Added {
    /// The number.
    pub value: Value,
    /// When it was called.
    pub called: u64,
    /// When it was acknowledged; `None` if that stayed open.
    pub acknowledged: Option<u64>,
}

/// One list as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read {
    /// When it was called.
    pub called: u64,
    /// When it was answered.
    pub answered: u64,
    /// The numbers.
    pub list: Vec<Value>,
}

/// Judges one list.
///
/// # Errors
/// The promise that was broken.
pub fn check(added: &[Added], reads: &[Read]) -> Result<(), String> {
    let none = Vec::new();
    let longest = reads
        .iter()
        .map(|read| &read.list)
        .max_by_key(|list| list.len());
    let longest = longest.unwrap_or(&none);
    let mut places = std::collections::HashMap::new();
    for (place, value) in longest.iter().enumerate() {
        if places.insert(*value, place).is_some() {
            return Err(format!("{value} is in the list twice"));
        }
        if !added.iter().any(|one| one.value == *value) {
            return Err(format!("{value} is in the list and nobody added it"));
        }
    }
    let forks = |read: &&Read| !longest.starts_with(&read.list);
    if let Some(read) = reads.iter().find(forks) {
        let shared = read
            .list
            .iter()
            .zip(longest)
            .take_while(|(one, other)| one == other);
        return Err(format!(
            "a list of {} numbers is not the beginning of the longest: they differ at {}",
            read.list.len(),
            shared.count()
        ));
    }
    in_time(added, reads, &places)
}

/// What was acknowledged or read before a read was called is in it; what was called
/// after its answer is not.
fn in_time(
    added: &[Added],
    reads: &[Read],
    places: &std::collections::HashMap<Value, usize>,
) -> Result<(), String> {
    let mut by_call: Vec<&Read> = reads.iter().collect();
    by_call.sort_unstable_by_key(|read| read.called);
    // Lengths that somebody knew of, and since when.
    let mut known: Vec<(u64, usize)> = Vec::new();
    for one in added {
        let place = places.get(&one.value).copied();
        match (one.acknowledged, place) {
            (Some(at), Some(place)) => known.push((at, place + 1)),
            (Some(at), None) if by_call.last().is_some_and(|read| read.called > at) => {
                return Err(format!("{} was acknowledged and is missing", one.value));
            }
            _ => {}
        }
    }
    known.extend(reads.iter().map(|read| (read.answered, read.list.len())));
    known.sort_unstable();
    let mut known = known.into_iter().peekable();
    let mut least = 0;
    for read in by_call {
        while let Some((_, length)) = known.next_if(|(at, _)| *at < read.called) {
            least = least.max(length);
        }
        if read.list.len() < least {
            return Err(format!(
                "a list of {} numbers was read when {least} were known",
                read.list.len()
            ));
        }
        let from_the_future = |one: &&Added| {
            let place = places.get(&one.value);
            one.called > read.answered && place.is_some_and(|place| *place < read.list.len())
        };
        if let Some(one) = added.iter().find(from_the_future) {
            return Err(format!("{} was read before it was asked for", one.value));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(value: Value, called: u64, acknowledged: u64) -> Added {
        Added {
            value,
            called,
            acknowledged: (acknowledged > 0).then_some(acknowledged),
        }
    }

    fn read(called: u64, answered: u64, list: &[Value]) -> Read {
        Read {
            called,
            answered,
            list: list.to_vec(),
        }
    }

    #[test]
    fn a_list_that_grows_is_accepted() {
        let all = [added(1, 0, 5), added(2, 6, 0), added(3, 10, 20)];
        let reads = [read(1, 2, &[]), read(6, 7, &[1]), read(21, 22, &[1, 2, 3])];
        assert_eq!(check(&all, &reads), Ok(()));
        let lost = [read(21, 22, &[1, 3])];
        assert_eq!(
            check(&all, &lost),
            Ok(()),
            "what stayed open need not be there"
        );
        assert_eq!(check(&all, &[]), Ok(()));
        assert_eq!(
            check(&all, &[read(8, 30, &[1])]),
            Ok(()),
            "read while 3 was under way"
        );
    }

    #[test]
    fn lost_doubled_and_invented_numbers_are_found() {
        let all = [added(1, 0, 5), added(2, 6, 9)];
        let problem = |reads: &[Read]| check(&all, reads).unwrap_err();
        assert!(problem(&[read(10, 11, &[1])]).contains("2 was acknowledged"));
        assert!(problem(&[read(10, 11, &[1, 2, 1])]).contains("twice"));
        assert!(problem(&[read(10, 11, &[1, 2, 7])]).contains("nobody added"));
    }

    #[test]
    fn forks_and_reads_out_of_time_are_found() {
        let all = [added(1, 0, 5), added(2, 0, 0), added(3, 30, 40)];
        let problem = |reads: &[Read]| check(&all, reads).unwrap_err();
        let fork = [read(6, 7, &[2, 1]), read(8, 9, &[1])];
        assert!(problem(&fork).contains("differ at 0"));
        let stale = [read(10, 11, &[1, 2]), read(12, 13, &[1])];
        assert!(problem(&stale).contains("when 2 were known"));
        let early = [read(10, 11, &[1, 3])];
        assert!(problem(&early).contains("before it was asked"));
    }
}
