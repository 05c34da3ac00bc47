//! What is broken: a server by name, or somebody's running cluster.

use std::{fmt, path::PathBuf, process::Command, str::FromStr};

use quoin_faults::soak::{
    means::{Means, Server},
    outside::Outside,
    round,
};
use quoin_tests::binaries;

/// What is broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The server of this workspace.
    Quoin,
    /// The reference server.
    Etcd,
    /// A cluster that runs already, by its client URLs.
    Urls(Vec<String>),
}

impl Target {
    /// What rounds are told: `means` with a binary in place of the one that is built here
    /// (quoin) or in the path (etcd), `prefix` for keys in a cluster that is not ours.
    pub(crate) fn of_round(&self, means: Means, prefix: &str) -> Result<round::Target, String> {
        match self {
            Self::Quoin => {
                // Built now, so that the time of a run does not go into that.
                let binary = means.binary.clone().map_or_else(binaries::quoin, Ok);
                let binary = binary.map_err(|error| error.to_string())?;
                Ok(round::Target::Own(Means {
                    has_failpoints: binaries::has_failpoints(&binary),
                    ..means
                }))
            }
            Self::Etcd => {
                let binary = means.binary.unwrap_or_else(|| PathBuf::from("etcd"));
                let answer = Command::new(&binary).arg("--version").output();
                if answer.is_err() {
                    let binary = binary.display();
                    return Err(format!(
                        "{binary} cannot be run: name etcd with --binary (soak) or --etcd (compare)"
                    ));
                }
                Ok(round::Target::Own(Means {
                    server: Server::Etcd,
                    binary: Some(binary),
                    ..means
                }))
            }
            Self::Urls(urls) => {
                if prefix.len() < 2 || !prefix.ends_with('/') {
                    return Err(format!(
                        "--prefix {prefix:?}: it must be a name and end in /"
                    ));
                }
                Ok(round::Target::Outside(Outside {
                    urls: urls.clone(),
                    prefix: prefix.to_owned(),
                }))
            }
        }
    }

    /// Its name in folders and records.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Quoin => "quoin",
            Self::Etcd => "etcd",
            Self::Urls(_) => "outside",
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Urls(urls) => formatter.write_str(&urls.join(",")),
            named => formatter.write_str(named.name()),
        }
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts: Vec<&str> = text.split(',').map(str::trim).collect();
        match parts[..] {
            ["quoin"] => Ok(Self::Quoin),
            ["etcd"] => Ok(Self::Etcd),
            ["quoin", "etcd"] | ["etcd", "quoin"] => {
                Err("both at once is `faults compare --rounds N`".to_owned())
            }
            _ => {
                let urls = parts.into_iter().map(url).collect::<Result<Vec<_>, _>>()?;
                Ok(Self::Urls(urls))
            }
        }
    }
}

fn url(text: &str) -> Result<String, String> {
    let rest = text.strip_prefix("http://").ok_or_else(|| match text {
        secure if secure.starts_with("https://") => {
            format!("{secure}: TLS is not supported here; name a client URL with http://")
        }
        other => format!("{other:?} is neither quoin, etcd nor a URL like http://127.0.0.1:2379"),
    })?;
    let rest = rest.trim_end_matches('/');
    let is_address = !rest.is_empty() && !rest.contains(['/', '?', '#', ' ']);
    if !is_address {
        return Err(format!(
            "{text:?} is no client URL: only host and port belong behind http://"
        ));
    }
    Ok(format!("http://{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_names_or_urls() {
        assert_eq!("etcd".parse(), Ok(Target::Etcd));
        let urls = vec!["http://a:1".to_owned(), "http://b:2".to_owned()];
        assert_eq!("http://a:1/, http://b:2".parse(), Ok(Target::Urls(urls)));
        let problem = |text: &str| text.parse::<Target>().unwrap_err();
        assert!(problem("quoin,etcd").contains("faults compare"));
        assert!(problem("https://a:1").contains("TLS"));
        assert!(problem("consul").contains("neither"));
        assert!(problem("http://a:1/v3").contains("only host and port"));
        assert!(problem("http://").contains("only host and port"));
    }

    #[test]
    fn a_prefix_is_a_folder_of_its_own() {
        let outside = Target::Urls(vec!["http://a:1".to_owned()]);
        assert!(outside.of_round(Means::default(), "faults/").is_ok());
        for bad in ["", "/", "faults"] {
            assert!(outside.of_round(Means::default(), bad).is_err(), "{bad:?}");
        }
    }
}
