//! From global flags to a client and a printer.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quoin_client::{Client, ClientBuilder, Config, Credentials, Error, Tls};
use quoin_discovery::Resolver;

use crate::diagnosis::Probe;
use crate::failure::{Failure, STATUS_CONNECTION, STATUS_ERROR, STATUS_FEATURE};
use crate::flags::{ALL_ENDPOINTS, Flags};
use crate::output::{Format, Printer};
use crate::password;

/// How long calls of a command may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Patience {
    /// `--command-timeout`.
    Short,
    /// As long as it takes.
    Endless,
}

/// A client for the endpoints of the command line, logged in if there is a `--user`.
pub(crate) async fn client(flags: Flags<'_>, patience: Patience) -> Result<Client, Failure> {
    logged_in(flags, config(flags, patience)?).await
}

/// Like [`client`], for a changed configuration. The login has a time limit also in commands
/// that have none, and its failure has its own exit status, as in etcdctl.
pub(crate) async fn logged_in(flags: Flags<'_>, config: Config) -> Result<Client, Failure> {
    let limit = flags.global_duration("command-timeout")?;
    let is_endless = config.request_timeout.is_none();
    let client = build(flags, config)?;
    let timed_out = |_| {
        Err(Error::Timeout {
            limit,
            source: None,
        })
    };
    let login = match is_endless {
        true => tokio::time::timeout(limit, client.login())
            .await
            .unwrap_or_else(timed_out),
        false => client.login().await,
    };
    login.map_err(|error| Failure::from(error).with_status(STATUS_CONNECTION))?;
    Ok(client)
}

/// A client for `config` with the TLS options of the command line.
pub(crate) fn build(flags: Flags<'_>, config: Config) -> Result<Client, Failure> {
    build_with(flags, config, tls(flags)?)
}

/// Like [`build`], and reaches members that have had no quorum since their start.
pub(crate) fn inspector(flags: Flags<'_>, config: Config) -> Result<Client, Failure> {
    let builder = Client::builder(config).for_inspection();
    Ok(tls(flags)?
        .into_iter()
        .fold(builder, ClientBuilder::tls)
        .build()?)
}

/// A client for the destination of a mirror, with the limits of `source`.
pub(crate) fn destination(
    flags: Flags<'_>,
    source: &Config,
    endpoints: &str,
) -> Result<Client, Failure> {
    let (user, password) = (flags.text("dest-user"), flags.text("dest-password"));
    let config = Config {
        endpoints: split(endpoints),
        token: None,
        credentials: credentials(
            user.to_owned(),
            password.to_owned(),
            "Destination password: ",
        )?,
        ..source.clone()
    };
    let mut tls = (!flags.switch("dest-insecure-transport")?).then(Tls::new);
    match (flags.text("dest-cert"), flags.text("dest-key")) {
        ("", "") => {}
        ("", _) | (_, "") => {
            return Err(Failure::arguments(
                "--dest-cert and --dest-key must both be given",
            ));
        }
        (cert, key) => tls = Some(tls.unwrap_or_default().identity_files(cert, key)),
    }
    if !flags.text("dest-cacert").is_empty() {
        tls = Some(tls.unwrap_or_default().ca_file(flags.text("dest-cacert")));
    }
    build_with(flags, config, tls)
}

/// A probe of `suspects`, or of the command line's endpoints if there are none.
pub(crate) fn probe(flags: Flags<'_>, mut suspects: Vec<String>) -> Option<Probe> {
    if suspects.is_empty() {
        suspects = endpoints(flags).ok()?;
    }
    Probe::new(suspects, tls(flags).ok()?)
}

fn build_with(flags: Flags<'_>, config: Config, tls: Option<Tls>) -> Result<Client, Failure> {
    let is_endless = config.request_timeout.is_none();
    if is_endless && let Some(probe) = Probe::new(config.endpoints.clone(), tls.clone()) {
        tokio::spawn(probe.warn_if_stuck(flags.global_duration("command-timeout")?));
    }
    let mut builder = Client::builder(config);
    if let Some(tls) = tls {
        builder = builder.tls(tls);
    }
    if is_endless {
        builder = builder.on_handshake_failure(warn_of_repeats());
    }
    Ok(builder.build()?)
}

/// A command without a time limit would retry in silence. This prints a handshake failure
/// when it occurs for the second time; the first may end the command or be harmless.
fn warn_of_repeats() -> impl Fn(&Error) + Send + Sync {
    let counts = Mutex::new(HashMap::<String, usize>::new());
    move |error| {
        let mut counts = counts.lock().unwrap_or_else(PoisonError::into_inner);
        let count = counts.entry(error.to_string()).or_default();
        *count += 1;
        if *count == 2 {
            crate::complain(&format!("Warning: {error}; retrying"));
        }
    }
}

/// The configuration that the global flags describe.
pub(crate) fn config(flags: Flags<'_>, patience: Patience) -> Result<Config, Failure> {
    if flags.global_switch("debug")? {
        print_debug(flags)?;
    }
    let mut config = Config::new(endpoints(flags)?);
    config.dial_timeout = flags.global_duration("dial-timeout")?;
    config.keepalive_interval = flags.global_duration("keepalive-time")?.max(KEEPALIVE_MIN);
    config.keepalive_timeout = flags.global_duration("keepalive-timeout")?;
    config.request_timeout = match patience {
        Patience::Short => Some(flags.global_duration("command-timeout")?),
        Patience::Endless => None,
    };
    let bytes = |name: &str, default: usize| -> Result<usize, Failure> {
        let given = usize::try_from(flags.global_integer(name)?).unwrap_or(0);
        Ok(if given == 0 { default } else { given })
    };
    config.send_bytes_max = bytes("max-request-bytes", 2 * 1024 * 1024)?;
    config.receive_bytes_max = bytes("max-recv-bytes", i32::MAX as usize)?;
    let token = flags.global("auth-jwt-token")?;
    config.token = (!token.is_empty()).then_some(token);
    if config.token.is_none() {
        let (user, password) = (flags.global("user")?, flags.global("password")?);
        config.credentials = credentials(user, password, "Password: ")?;
    }
    Ok(config)
}

/// The endpoints that DNS lists with `--discovery-srv`, else `--endpoints`, split.
fn endpoints(flags: Flags<'_>) -> Result<Vec<String>, Failure> {
    let found = discovered(flags)?;
    if !found.is_empty() {
        return Ok(found);
    }
    let endpoints = flags.global("endpoints")?;
    let all = flags.0.try_get_one::<String>(ALL_ENDPOINTS).ok().flatten();
    Ok(split(all.unwrap_or(&endpoints)))
}

/// Empty entries, such as the one after a trailing comma, are left out.
fn split(endpoints: &str) -> Vec<String> {
    let entries = endpoints.split(',').map(str::trim);
    entries
        .filter(|entry| !entry.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Endpoints below `--discovery-srv`; none without it. Asks name servers, which
/// may take seconds. Order and text are etcdctl's.
fn discovered(flags: Flags<'_>) -> Result<Vec<String>, Failure> {
    let domain = flags.global("discovery-srv")?;
    if domain.is_empty() {
        return Ok(Vec::new());
    }
    let suffix = flags.global("discovery-srv-name")?;
    let found = Resolver::system().endpoints(&domain, &suffix);
    let found = found.map_err(|error| Failure::new(STATUS_ERROR, error.to_string()))?;
    let takes_plain = flags.global_switch("insecure-discovery")?;
    let mut urls = Vec::new();
    for endpoint in found {
        let url = endpoint.url();
        match endpoint.is_tls || takes_plain {
            true => urls.push(url),
            false => crate::complain(&format!("ignoring discovered insecure endpoint {url:?}")),
        }
    }
    Ok(urls)
}

/// A printer for `--write-out`.
pub(crate) fn printer(flags: Flags<'_>) -> Result<Printer, Failure> {
    let format = match flags.global("write-out")?.as_str() {
        "simple" => Format::Simple,
        "json" => Format::Json,
        "fields" => Format::Fields,
        "protobuf" => Format::Protobuf,
        "table" => Format::Table,
        _ => return Err(Failure::new(STATUS_FEATURE, "unsupported output format")),
    };
    Ok(Printer {
        format,
        hex: flags.global_switch("hex")?,
        value_only: false,
    })
}

fn credentials(
    user: String,
    password: String,
    prompt: &str,
) -> Result<Option<Credentials>, Failure> {
    if user.is_empty() {
        return Ok(None);
    }
    let (name, password) = match user.split_once(':') {
        _ if !password.is_empty() => (user, password),
        Some((name, password)) => (name.to_owned(), password.to_owned()),
        None => {
            let typed = password::ask(prompt);
            (
                user,
                typed.map_err(|error| Failure::new(STATUS_ERROR, error.to_string()))?,
            )
        }
    };
    Ok(Some(Credentials { name, password }))
}

/// The TLS options; `None` if no flag asks for TLS.
fn tls(flags: Flags<'_>) -> Result<Option<Tls>, Failure> {
    let path = |name: &str| {
        if flags.is_given(name) && flags.text(name).is_empty() {
            let text = format!("empty string is passed to --{name} option");
            return Err(Failure::arguments(text));
        }
        Ok(Some(flags.global(name)?).filter(|path| !path.is_empty()))
    };
    let mut tls = (!flags.global_switch("insecure-transport")?).then(Tls::new);
    match (path("cert")?, path("key")?) {
        (Some(cert), Some(key)) => tls = Some(tls.unwrap_or_default().identity_files(cert, key)),
        (None, None) => {}
        (cert, key) => {
            let (cert, key) = (cert.unwrap_or_default(), key.unwrap_or_default());
            return Err(Failure::arguments(format!(
                "KeyFile and CertFile must both be present[key: {key}, cert: {cert}]"
            )));
        }
    }
    if let Some(path) = path("cacert")? {
        tls = Some(tls.unwrap_or_default().ca_file(path));
    }
    // DNS is not trusted to name the hosts: the certificate must name the domain itself.
    let domain = flags.global("discovery-srv")?;
    if !domain.is_empty() && !flags.global_switch("insecure-discovery")? {
        tls = Some(tls.unwrap_or_default().server_name(domain));
    }
    if flags.global_switch("insecure-skip-tls-verify")? {
        tls = Some(tls.unwrap_or_default().insecure_skip_verify());
    }
    Ok(tls)
}

fn print_debug(flags: Flags<'_>) -> Result<(), Failure> {
    for name in [
        "endpoints",
        "write-out",
        "dial-timeout",
        "command-timeout",
        "keepalive-time",
    ] {
        let variable = crate::flags::variable_of(name);
        crate::complain(&format!("{variable}={}", flags.global(name)?));
    }
    Ok(())
}

/// etcd closes connections that are pinged more than once in 5 s. A watch would then have
/// to go on from its last event, which may be compacted. etcdctl has the same minimum.
const KEEPALIVE_MIN: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    /// How `get` connects with these flags.
    fn configured(given: &[&str]) -> Result<Config, Failure> {
        let verb = ["quoinctl", "get", "a"];
        let line = verb.iter().chain(given).map(OsString::from);
        let matches = crate::verbs::read(line)?.unwrap();
        config(Flags(matches.subcommand().unwrap().1), Patience::Short)
    }

    #[test]
    fn pings_are_as_rare_as_servers_want_them() {
        let interval = |given: &[&str]| configured(given).unwrap().keepalive_interval;
        assert_eq!(interval(&[]), Duration::from_secs(10));
        assert_eq!(interval(&["--keepalive-time=30s"]), Duration::from_secs(30));
    }

    #[test]
    fn endpoints_add_up() {
        let config = configured(&["--endpoints=x:1,y:2", "--endpoints", "z:3"]).unwrap();
        assert_eq!(config.endpoints, ["x:1", "y:2", "z:3"]);
        let line = "quoinctl --endpoints=:1, member --endpoints y:2 list --endpoints=z:3,,";
        let matches = crate::verbs::read(line.split(' ').map(OsString::from));
        let matches = matches.unwrap().unwrap();
        let list = matches.subcommand().unwrap().1.subcommand().unwrap().1;
        assert_eq!(endpoints(Flags(list)).unwrap(), [":1", "y:2", "z:3"]);
    }

    #[test]
    fn any_tls_flag_switches_tls_on() {
        let has_tls = |given: &[&str]| {
            let line = ["quoinctl", "get", "a"].iter().chain(given);
            let matches = crate::verbs::read(line.map(OsString::from))?.unwrap();
            tls(Flags(matches.subcommand().unwrap().1)).map(|tls| tls.is_some())
        };
        assert!(!has_tls(&["--discovery-srv=example.org"]).unwrap());
        for given in [
            &["--insecure-transport=false"][..],
            &["--insecure-skip-tls-verify"],
            &["--cacert=a"],
            &["--cert=a", "--key=b"],
            &["--discovery-srv=example.org", "--insecure-discovery=false"],
        ] {
            assert!(has_tls(given).unwrap(), "{given:?}");
        }
        for given in ["--cert=a", "--key=a", "--cacert="] {
            assert_eq!(has_tls(&[given]).unwrap_err().status, 128, "{given}");
        }
    }
}
