//! `--bump-revision` and `--mark-compacted`, which restore, import and recover share.

use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;

/// The revisions to skip, if the operator has chosen. Texts: etcdutl 3.7.
pub(crate) fn asked(flags: Flags<'_>) -> Result<Option<u64>, Failure> {
    let given = flags.text("bump-revision");
    let amount = flags
        .is_given("bump-revision")
        .then(|| given.parse::<u64>());
    let amount = amount.transpose().map_err(|_| {
        let text = format!("invalid argument \"{given}\" for \"--bump-revision\" flag");
        Failure::new(STATUS_ERROR, text)
    })?;
    let text = match (amount > Some(0), flags.switch("mark-compacted")?) {
        (true, false) => "--mark-compacted required if --revision-bump > 0",
        (false, true) => "--mark-compacted disallowed unless --revision-bump > 0",
        _ => return Ok(amount),
    };
    Err(Failure::arguments(text))
}
