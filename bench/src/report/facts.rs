//! The top of every report: the command, the machine, and the builds that were measured.

use std::{env, path::Path};

use crate::{binaries, compare::system::System, machine::Machine};

/// Members inherit this variable, which chooses their thread mode.
const THREADS: &str = "ETCD_RPC_THREADS";

/// `section` is that of the method in README.md. `facts` follow those that every report has.
pub(crate) fn preamble<'a>(
    title: &str,
    section: &str,
    machine: &Machine,
    systems: impl IntoIterator<Item = &'a System>,
    facts: &[(&str, &str)],
) -> String {
    let Machine {
        processor,
        memory,
        kernel,
        load,
        sync,
        commit,
    } = machine;
    let mut text = format!(
        "# {title}\n\n```\n{}\n```\n\n| | |\n| --- | --- |\n",
        own_command()
    );
    let mut add = |name: &str, value: &str| text.push_str(&format!("| {name} | {value} |\n"));
    for system in systems {
        add(system.name, &build(system, commit));
    }
    add("thread mode", &thread_mode(env::var(THREADS).ok()));
    add(
        "machine",
        &format!("{processor}, {memory}, kernel {kernel}"),
    );
    add("4 KiB write with fdatasync", sync);
    add("load average before", load);
    for (name, value) in facts {
        add(name, value);
    }
    format!("{text}\nThe method is in [README.md](README.md#{section}).\n\n")
}

/// A binary does not tell its commit, so that is known only of one that this run has built.
fn build(system: &System, commit: &str) -> String {
    let version = &system.version;
    let profile = binaries::profile_of(&system.binary);
    let profile = profile.map_or_else(|| "unknown".to_owned(), |name| format!("`{name}`"));
    if system.is_etcd() {
        version.clone()
    } else if system.is_built_here {
        format!("{version}, commit {commit}, profile {profile}")
    } else {
        format!("{version}, profile {profile}, built beforehand; the checkout was at {commit}")
    }
}

/// Resolves the variable as the server does on this machine.
fn thread_mode(variable: Option<String>) -> String {
    let environment = Vec::from_iter(variable.map(|value| (THREADS.to_owned(), value)));
    let loaded = quoin_server::config::load(&[], &environment);
    match loaded.map(|it| it.config.rpc_threads_count) {
        Ok(0) => "`--rpc-threads=0`: the Raft thread also serves clients".to_owned(),
        Ok(count) => format!("`--rpc-threads={count}`: clients are served beside the Raft thread"),
        Err(_) => "unknown".to_owned(),
    }
}

/// The command line of this process, so that no flag can be forgotten.
fn own_command() -> String {
    let names = binaries::OVERRIDES.into_iter().chain([THREADS]);
    let variables = names.filter_map(|it| Some(format!("{it}={} ", word(it, &env::var(it).ok()?))));
    let arguments = env::args_os()
        .skip(1)
        .map(|it| it.to_string_lossy().into_owned());
    let command = command(&env::current_exe().unwrap_or_default(), arguments);
    variables.chain([command]).collect()
}

fn command(generator: &Path, arguments: impl IntoIterator<Item = String>) -> String {
    let mut words = vec![match binaries::profile_of(generator) {
        Some("release") => "cargo run --release -p quoin-bench --".to_owned(),
        Some(profile) => format!("cargo run --profile {profile} -p quoin-bench --"),
        None => "quoin-bench".to_owned(),
    }];
    let mut previous = String::new();
    for argument in arguments {
        words.push(match argument.split_once('=') {
            Some((flag, value)) if flag.starts_with("--") => {
                format!("{flag}={}", word(flag, value))
            }
            _ => word(&previous, &argument),
        });
        previous = argument;
    }
    words.join(" ")
}

/// `value` as a word of the shell. A path outside the checkout means nothing on another machine,
/// and becomes a variable that is named after its flag.
fn word(flag: &str, value: &str) -> String {
    let inside = Path::new(value).strip_prefix(binaries::root());
    let value = inside.map_or_else(|_| value.to_owned(), |it| format!("./{}", it.display()));
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.,/:".contains(it);
    if value.starts_with('/') {
        let name = flag.trim_start_matches('-').replace('-', "_");
        format!("\"${}\"", name.to_uppercase())
    } else if !value.is_empty() && value.chars().all(is_plain) {
        value
    } else {
        format!("'{}'", value.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_has_the_profile_and_every_flag_but_no_path_of_this_machine() {
        let inside = format!("--quoin={}/q", binaries::root().display());
        let line = ["aged", &inside, "--api-server", "/a/b", "--output", "a b"];
        assert_eq!(
            command(Path::new("t/faults/bench"), line.map(str::to_owned)),
            "cargo run --profile faults -p quoin-bench -- aged --quoin=./q \
             --api-server \"$API_SERVER\" --output 'a b'"
        );
    }

    #[test]
    fn a_commit_is_claimed_only_for_a_server_that_was_built_from_it() {
        let mut system = System {
            name: "Quoin",
            version: "1.2.3".to_owned(),
            binary: "t/dist/quoin".into(),
            is_built_here: true,
        };
        assert_eq!(build(&system, "abc"), "1.2.3, commit abc, profile `dist`");
        system.is_built_here = false;
        assert!(!build(&system, "abc").contains("commit"));
    }

    #[test]
    fn the_thread_mode_follows_the_variable() {
        assert!(thread_mode(None).starts_with("`--rpc-threads="));
        assert!(thread_mode(Some("3".to_owned())).starts_with("`--rpc-threads=3`"));
    }
}
