//! The question before a change that is hard to undo.

use std::io::{BufRead as _, IsTerminal as _, Read as _};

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

/// As [`confirm`], for a command that holds a connection. Refuses without a terminal.
pub(crate) async fn confirm_at_terminal(question: &'static str) -> Result<(), Failure> {
    if !std::io::stdin().is_terminal() {
        let text = "nothing was changed; without a terminal, give --yes";
        return Err(Failure::new(STATUS_ERROR, text));
    }
    // The connection must answer pings meanwhile, or the verb would be sent on a dead one.
    let asked = tokio::task::spawn_blocking(move || confirm(question));
    asked
        .await
        .map_err(|error| Failure::new(STATUS_ERROR, error.to_string()))?
}
