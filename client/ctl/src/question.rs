//! The question before a change that is hard to undo.

use std::io::{BufRead as _, Read as _};

use crate::failure::{Failure, STATUS_ERROR};

/// Asks on stderr, and fails unless the next line of stdin says yes.
pub(crate) fn confirm(question: &str) -> Result<(), Failure> {
    crate::complain(&format!("{question} [y/N]"));
    let mut answer = String::new();
    let read = std::io::stdin().lock().take(64).read_line(&mut answer);
    match (read, answer.trim().to_lowercase().as_str()) {
        (Ok(_), "y" | "yes") => Ok(()),
        _ => Err(Failure::new(
            STATUS_ERROR,
            "nothing was changed; answer yes, or give --yes",
        )),
    }
}
