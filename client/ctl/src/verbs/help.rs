//! The parts of the help that clap does not make: groups of verbs, and examples.

use clap::Command;

/// One command line per line, without the program's name.
const EXAMPLES: &str = include_str!("examples.txt");

const GROUPS: [(&str, &str); 9] = [
    ("Keys", "get put del txn watch compaction"),
    ("Leases and locks", "lease lock elect"),
    ("The past", "history diff revert"),
    ("Health and load", "status endpoint top alarm defrag check"),
    ("Members", "member move-leader upgrade downgrade"),
    ("Access", "auth user role encryption"),
    ("Backup and recovery", "snapshot archive recover hashkv"),
    (
        "Moving data",
        "move import export verify make-mirror migrate",
    ),
    ("This program", "completion options version"),
];

/// The input that the help of `txn` shows.
const TXN_SYNTAX: &str = r#"The input has three blocks, each ended by an empty line: comparisons,
the operations for when all of them hold, and those for when one does not.

  value("/app/colour") = "blue"
  version("/app/frozen") = "0"

  put /app/colour green

  get /app/colour

End the input with an empty line too.
A comparison takes value, version, create, mod or lease, and =, !=, < or >.
An operation is a line of get, put or del. The output begins with SUCCESS or
FAILURE, and the exit status is 0 for both."#;

const LOCK_LOSS: &str = "If the lock is lost, the command is stopped and the exit status is 1. \
    Put -- before a command with flags, or quoinctl takes them. The command gets no input.";

/// `root` with its verbs in groups, and with examples for each.
pub(crate) fn complete(root: Command) -> Command {
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, verbs) in GROUPS {
        template += &format!("\n{title}:\n");
        for verb in verbs.split(' ') {
            let about = root.find_subcommand(verb).and_then(Command::get_about);
            template += &format!("  {verb:<12} {}\n", about.cloned().unwrap_or_default());
        }
    }
    template +=
        "\nOptions:\n{options}\n\n'quoinctl COMMAND --help' has a command's flags and examples.";
    root.help_template(template)
        .mut_subcommand("txn", |txn| txn.after_help(TXN_SYNTAX))
        .mut_subcommand("lock", |lock| lock.after_help(LOCK_LOSS))
        .mut_subcommands(|verb| with_examples(verb, ""))
}

fn with_examples(verb: Command, parents: &str) -> Command {
    let path = format!("{parents}{} ", verb.get_name());
    let mut text = verb
        .get_after_help()
        .map_or(String::new(), |it| format!("{it}\n\n"))
        + "Examples:";
    for line in EXAMPLES
        .lines()
        .filter(|it| it.starts_with(&path) || *it == path.trim_end())
    {
        text += &format!("\n  quoinctl {line}");
    }
    verb.after_help(text)
        .mut_subcommands(|below| with_examples(below, &path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verbs::root;

    #[test]
    fn every_verb_is_in_one_group_and_has_an_example() {
        let root = root();
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|it| it.1.split(' ')));
        let mut verbs = Vec::from_iter(root.get_subcommands().map(Command::get_name));
        grouped.sort_unstable();
        verbs.sort_unstable();
        assert_eq!(grouped, verbs);
        for verb in root
            .get_subcommands()
            .flat_map(|it| it.get_subcommands().chain([it]))
        {
            let text = verb.get_after_help().unwrap().to_string();
            assert!(text.contains("Examples:\n  quoinctl "), "{verb}");
        }
    }

    #[test]
    fn every_example_parses() {
        for line in EXAMPLES.lines() {
            let words = ["quoinctl"].into_iter().chain(line.split(' '));
            let parsed =
                root().try_get_matches_from(words.filter(|it| !it.starts_with(['<', '>'])));
            assert!(parsed.is_ok(), "{line}: {parsed:?}");
        }
    }
}
