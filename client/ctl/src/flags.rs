//! Flags of one verb, read as what they must be.
//!
//! `ETCDCTL_<FLAG>` in the environment stands for a global flag that is not
//! given. Which flags there are is in [`crate::verbs`].

use std::ffi::OsString;
use std::time::Duration;

use clap::ArgMatches;
use quoin_base::config::parse_unsigned_duration;

use crate::failure::{Failure, STATUS_ERROR};

/// Name of what follows the verb.
pub(crate) const ARGUMENTS: &str = "arguments";

/// Name of a hidden flag with the `--endpoints` from before and after the verb, if both exist.
pub(crate) const ALL_ENDPOINTS: &str = "all-endpoints";

/// The flags of one verb, read as what they must be.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flags<'a>(pub(crate) &'a ArgMatches);

impl<'a> Flags<'a> {
    /// What follows the verb.
    pub(crate) fn arguments(self) -> Vec<Vec<u8>> {
        self.list(ARGUMENTS)
    }

    /// What follows the verb, as text.
    pub(crate) fn texts(self) -> Vec<String> {
        let lossy = |argument: Vec<u8>| String::from_utf8_lossy(&argument).into_owned();
        self.arguments().into_iter().map(lossy).collect()
    }

    /// What follows `--` in watch.
    pub(crate) fn list(self, name: &str) -> Vec<Vec<u8>> {
        use std::os::unix::ffi::OsStrExt;

        let values = self.0.try_get_many::<OsString>(name).ok().flatten();
        values
            .into_iter()
            .flatten()
            .map(|value| value.as_bytes().to_vec())
            .collect()
    }

    pub(crate) fn text(self, name: &str) -> &'a str {
        self.0.get_one::<String>(name).map_or("", String::as_str)
    }

    /// Given on the command line.
    pub(crate) fn is_given(self, name: &str) -> bool {
        self.0.value_source(name) == Some(clap::parser::ValueSource::CommandLine)
    }

    pub(crate) fn switch(self, name: &str) -> Result<bool, Failure> {
        parse_bool(name, self.text(name))
    }

    pub(crate) fn integer(self, name: &str) -> Result<i64, Failure> {
        let text = self.text(name);
        text.parse()
            .map_err(|_| invalid(name, text, "strconv.ParseInt", "invalid syntax"))
    }

    pub(crate) fn duration(self, name: &str) -> Result<Duration, Failure> {
        parse_duration(name, self.text(name))
    }

    /// A global flag: the command line, the environment, the default. Both at
    /// once are refused.
    pub(crate) fn global(self, name: &str) -> Result<String, Failure> {
        let variable = variable_of(name);
        match std::env::var(&variable) {
            Ok(value) if !value.is_empty() => match self.is_given(name) {
                true => Err(Failure::new(
                    STATUS_ERROR,
                    format!(
                        "conflicting environment variable {variable} is shadowed by the flag \
                         --{name}: unset one of them"
                    ),
                )),
                false => Ok(value),
            },
            _ => {
                // Of those given more than once only endpoints have several.
                let values = self.0.get_many::<String>(name).into_iter().flatten();
                Ok(values.cloned().collect::<Vec<_>>().join(","))
            }
        }
    }

    pub(crate) fn global_switch(self, name: &str) -> Result<bool, Failure> {
        parse_bool(name, &self.global(name)?)
    }

    pub(crate) fn global_duration(self, name: &str) -> Result<Duration, Failure> {
        parse_duration(name, &self.global(name)?)
    }

    pub(crate) fn global_integer(self, name: &str) -> Result<i64, Failure> {
        let text = self.global(name)?;
        text.parse()
            .map_err(|_| invalid(name, &text, "strconv.ParseInt", "invalid syntax"))
    }
}

fn parse_duration(name: &str, text: &str) -> Result<Duration, Failure> {
    parse_unsigned_duration(text).ok_or_else(|| {
        let reason = format!("time: invalid duration \"{text}\"");
        Failure::new(
            STATUS_ERROR,
            format!("invalid argument \"{text}\" for \"--{name}\" flag: {reason}"),
        )
    })
}

fn parse_bool(name: &str, text: &str) -> Result<bool, Failure> {
    quoin_base::config::parse_bool(text)
        .ok_or_else(|| invalid(name, text, "strconv.ParseBool", "invalid syntax"))
}

fn invalid(name: &str, text: &str, parser: &str, reason: &str) -> Failure {
    let reason = format!("{parser}: parsing \"{text}\": {reason}");
    let complaint = format!("invalid argument \"{text}\" for \"--{name}\" flag: {reason}");
    Failure::new(STATUS_ERROR, format!("{complaint}{USAGE}"))
}

/// Where to look after a command line that cannot be read.
pub(crate) const USAGE: &str = "\nRun 'quoinctl --help' for usage.";

pub(crate) const PREFIX: &str = "ETCDCTL_";

/// The environment variable that sets the global flag `name`.
pub(crate) fn variable_of(name: &str) -> String {
    format!("{PREFIX}{}", name.to_uppercase().replace('-', "_"))
}
