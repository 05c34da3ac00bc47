//! Money between accounts: whoever sees all accounts at once sees the same sum.

use super::{operation::Key, replay::Log};

/// Judges every revision of a log: once there are accounts, all `accounts_count` are
/// there, nobody owes, and they have `total` together. `balance` says what a value
/// means.
///
/// # Errors
/// The first revision at which it is not so.
pub fn check(
    log: &Log,
    accounts_count: Key,
    total: i64,
    balance: impl Fn(u64) -> i64,
) -> Result<(), String> {
    let mut balances: Vec<Option<i64>> = vec![None; accounts_count as usize];
    let mut changes = log.between(1, i64::MAX).peekable();
    while let Some((revision, (key, value))) = changes.next() {
        if let Some(account) = balances.get_mut(key as usize) {
            *account = value.map(&balance);
        }
        // A revision is judged when all of it is there.
        if changes.peek().is_some_and(|(next, _)| *next == revision) {
            continue;
        }
        sum(&balances, total).map_err(|problem| format!("at revision {revision} {problem}"))?;
    }
    Ok(())
}

/// Judges one look at all accounts.
///
/// # Errors
/// What is wrong with it.
pub fn sum(balances: &[Option<i64>], total: i64) -> Result<(), String> {
    if balances.iter().all(Option::is_none) {
        return Ok(());
    }
    let Some(present) = balances.iter().copied().collect::<Option<Vec<i64>>>() else {
        return Err(format!("an account is missing: {balances:?}"));
    };
    let found: i64 = present.iter().sum();
    if found != total {
        return Err(format!("there are {found} instead of {total}: {present:?}"));
    }
    if present.iter().any(|balance| *balance < 0) {
        return Err(format!("somebody owes: {present:?}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Values are balances here.
    fn judge(changes: &[(i64, (Key, Option<u64>))]) -> Result<(), String> {
        let log = Log::new(changes.iter().copied()).unwrap();
        check(&log, 2, 100, |value| value.cast_signed())
    }

    #[test]
    fn transfers_are_accepted() {
        let opened = [(2, (0, Some(50))), (2, (1, Some(50)))];
        assert_eq!(judge(&opened), Ok(()));
        let moved = [&opened[..], &[(5, (0, Some(20))), (5, (1, Some(80)))]].concat();
        assert_eq!(judge(&moved), Ok(()));
        let others = [&opened[..], &[(6, (2, Some(7)))]].concat();
        assert_eq!(judge(&others), Ok(()), "a key that is no account");
        assert_eq!(judge(&[]), Ok(()));
    }

    #[test]
    fn money_that_is_lost_made_or_torn_is_found() {
        let opened = [(2, (0, Some(50))), (2, (1, Some(50)))];
        let half = [&opened[..], &[(5, (0, Some(20)))]].concat();
        assert!(
            judge(&half)
                .unwrap_err()
                .contains("at revision 5 there are 70")
        );
        let gone = [&opened[..], &[(5, (0, None))]].concat();
        assert!(judge(&gone).unwrap_err().contains("missing"));
        assert!(
            judge(&[(2, (0, Some(100)))])
                .unwrap_err()
                .contains("missing")
        );
        let owes = sum(&[Some(-10), Some(110)], 100);
        assert!(owes.unwrap_err().contains("owes"));
    }
}
