//! Two additions to clap's parsing: endpoints that add up, and suggestions in etcdctl's layout.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, Command};

use super::parts::value;
use crate::flags::ALL_ENDPOINTS;

/// `root`, with [`ALL_ENDPOINTS`] if `arguments` have `--endpoints` on both sides of a verb.
///
/// Of a global flag, clap keeps only the values after the last verb that is followed by any. So
/// the line is parsed once with a separate flag at every level.
pub(crate) fn with_all_endpoints(root: fn() -> Command, arguments: &[OsString]) -> Command {
    let local = root().mut_arg("endpoints", |_| local_endpoints());
    let matches = with_local_endpoints(local)
        .try_get_matches_from(arguments)
        .ok();
    let levels = std::iter::successors(matches.as_ref(), |level| Some(level.subcommand()?.1));
    let lists: Vec<_> = levels
        .filter_map(|level| level.get_many::<String>("endpoints"))
        .collect();
    if lists.len() < 2 {
        return root();
    }
    let all: Vec<_> = lists.into_iter().flatten().map(String::as_str).collect();
    let hidden = value(ALL_ENDPOINTS, "", "").hide(true).global(true);
    root().arg(hidden.default_value(all.join(",")))
}

/// "Did you mean" for a mistyped verb or flag; empty if nothing is close.
pub(crate) fn suggestion(error: &clap::Error) -> String {
    let verbs = error.get(ContextKind::SuggestedSubcommand);
    let names = match verbs.or_else(|| error.get(ContextKind::SuggestedArg)) {
        Some(ContextValue::String(name)) => std::slice::from_ref(name),
        Some(ContextValue::Strings(names)) if !names.is_empty() => names,
        _ => return String::new(),
    };
    // clap lists the closest last.
    let lines: String = names
        .iter()
        .rev()
        .map(|name| format!("\t{name}\n"))
        .collect();
    format!("\n\nDid you mean this?\n{lines}")
}

fn with_local_endpoints(command: Command) -> Command {
    command.mut_subcommands(|below| with_local_endpoints(below.arg(local_endpoints())))
}

fn local_endpoints() -> Arg {
    let flag = Arg::new("endpoints").long("endpoints");
    flag.action(ArgAction::Append).allow_hyphen_values(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_verb_or_flag_gets_a_suggestion() {
        let complaint = |line: &str| {
            let read = crate::verbs::read(line.split(' ').map(OsString::from));
            read.unwrap_err().text
        };
        for (line, meant) in [
            ("quoinctl membre list", "member"),
            ("quoinctl lease grnat 5", "grant"),
            ("quoinctl get a --prefx", "--prefix"),
            ("quoinctl get a --endpoint=x", "--endpoints"),
        ] {
            let text = complaint(line);
            assert!(
                text.contains(&format!("Did you mean this?\n\t{meant}\n")),
                "{text}"
            );
        }
        assert!(!complaint("quoinctl zzzz").contains("Did you mean"));
    }
}
