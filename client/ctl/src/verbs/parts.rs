//! The kinds of commands and flags from which every verb is defined.

use std::ffi::OsString;

use clap::{Arg, ArgAction, Command};

use crate::flags::ARGUMENTS;

/// A verb with verbs below it.
pub(crate) fn group(name: &'static str, about: &'static str) -> Command {
    Command::new(name)
        .about(about)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .infer_subcommands(true)
        .args_override_self(true)
}

/// A verb that does something with its arguments.
pub(crate) fn leaf(name: &'static str, about: &'static str, arguments: &'static str) -> Command {
    Command::new(name)
        .about(about)
        .args_override_self(true)
        .arg(
            Arg::new(ARGUMENTS)
                .num_args(0..)
                .value_parser(clap::value_parser!(OsString))
                .hide(arguments.is_empty())
                .help(arguments),
        )
}

pub(crate) fn value(name: &'static str, default: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .action(ArgAction::Set)
        .allow_hyphen_values(true)
        .default_value(default)
        .hide_default_value(default.is_empty())
        .help(help)
}

pub(crate) fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .action(ArgAction::Set)
        .num_args(0..=1)
        .require_equals(true)
        .default_value("false")
        .default_missing_value("true")
        .hide_default_value(true)
        .value_name("bool")
        .help(help)
}

/// etcdutl's `--timeout`. It is not global, where it would pass for `--command-timeout`.
pub(crate) fn lock_timeout() -> Arg {
    let help = "etcdutl's wait for a file lock; accepted and ignored";
    value("timeout", "", help)
}

/// `--encryption-key-file`
pub(crate) fn key_file(help: &'static str) -> Arg {
    value("encryption-key-file", "", help)
        .env("ETCDCTL_ENCRYPTION_KEY_FILE")
        .hide_env_values(true)
}

/// Help of [`key_file`] in a verb that only reads.
pub(crate) const OPENS: &str = "key of what is encrypted";

/// Help of [`key_file`] in a verb that reads and makes something.
pub(crate) const OPENS_AND_SEALS: &str = "key of what is encrypted; also encrypts what is made";
