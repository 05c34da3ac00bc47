//! Names the `ETCDCTL_` variables, and warns of those that have no effect, as etcdctl does.

use crate::flags::{PREFIX, variable_of};
use crate::output::quote;

/// Variables that stand for no global flag. Scripts set `API` for etcdctl before 3.4.
const OTHERS: [&str; 6] = [
    "API",
    "ENCRYPTION_KEY_FILE",
    "RESTORE_ONCE",
    "SERIES_FILE",
    "WATCH_KEY",
    "WATCH_RANGE_END",
];

/// Prints one line with the names of the ignored variables. Their values may be secrets.
pub(crate) fn warn_of_ignored() {
    let names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
    let mut ignored: Vec<_> = names.filter(|name| is_ignored(name)).collect();
    if ignored.is_empty() {
        return;
    }
    ignored.sort();
    let quoted: Vec<_> = ignored.iter().map(|name| quote(name.as_bytes())).collect();
    crate::complain(&format!(
        "Warning: unrecognized environment variable {}: no effect; `quoinctl options` lists the \
         flags that have a variable",
        quoted.join(", ")
    ));
}

fn is_ignored(variable: &str) -> bool {
    variable.strip_prefix(PREFIX).is_some_and(|name| {
        let spelled = |flag: &clap::Arg| variable_of(flag.get_id().as_str());
        let flags = crate::verbs::global_flags();
        !OTHERS.contains(&name) && flags.iter().all(|flag| spelled(flag) != variable)
    })
}
