//! Holds every flag and gate to the rule: it changes what the server reads, or it is named.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::super::environment::variable_name;
use super::super::go_values::{parse_bool, parse_duration};
use super::super::table::{self, Kind, Support};
use super::super::{FeatureGate, Loaded, Notice, NoticeLevel, RegistryLogin, ServerConfig, load};

/// Flags that have no value that acts, or select where the others come from.
const WITHOUT_CASE: [&str; 4] = ["config-file", "version", "logger", "discovery"];

/// The settings that the warning names, sorted. There is one warning at most.
pub(in super::super) fn named(notices: &[Notice]) -> Vec<&str> {
    let is_warning = |notice: &&Notice| notice.message == super::MESSAGE;
    let warnings: Vec<_> = notices.iter().filter(is_warning).collect();
    assert!(warnings.len() <= 1, "{warnings:?}");
    let mut names = Vec::new();
    for warning in warnings {
        assert_eq!(warning.level, NoticeLevel::Warn);
        names.extend(warning.fields[0].1.split(','));
    }
    names.sort_unstable();
    names
}

/// A flag's name, its key in a file, and its value.
type Setting<'a> = (&'a str, &'a str, &'a str);

/// The lines of `settings.txt`: the setting under test, then those that it needs.
fn cases() -> Vec<Vec<Setting<'static>>> {
    let setting = |word: &'static str| {
        let (names, value) = word.split_once('=').unwrap();
        let (name, key) = names.split_once('@').unwrap_or((names, names));
        (name, key, value)
    };
    let lines = include_str!("settings.txt").lines();
    let expand = |word: &'static str| {
        let mut sets = lines.clone().filter_map(|line| line.split_once(' '));
        let set = sets.find(|(name, _)| word.starts_with('+') && *name == word);
        set.map_or(word, |(_, words)| words).split(' ')
    };
    let case = |line: &'static str| line.split(' ').flat_map(expand).map(setting).collect();
    let is_case = |line: &&str| !line.is_empty() && !line.starts_with(['#', '+']);
    lines.clone().filter(is_case).map(case).collect()
}

fn from_words(words: &str) -> Loaded {
    let flags: Vec<_> = words.split(' ').map(|word| format!("--{word}")).collect();
    load(&flags, &[]).unwrap()
}

fn from_flags(settings: &[Setting<'_>]) -> Loaded {
    let flag = |(name, _, value): &Setting<'_>| format!("--{name}={value}");
    load(&settings.iter().map(flag).collect::<Vec<_>>(), &[]).unwrap()
}

fn from_environment(settings: &[Setting<'_>]) -> Loaded {
    let variable = |&(name, _, value): &Setting<'_>| (variable_name(name), value.to_owned());
    load(&[], &settings.iter().map(variable).collect::<Vec<_>>()).unwrap()
}

/// With the types that etcd's file wants, and keys in upper case.
fn from_file(settings: &[Setting<'_>]) -> Loaded {
    let mut root = json!({});
    for &(name, key, text) in settings {
        let value = match table::find(name).unwrap().kind {
            Kind::Bool => json!(parse_bool(text)),
            Kind::Unsigned | Kind::Unsigned32 | Kind::Signed => text.parse::<Value>().unwrap(),
            Kind::Duration => json!(parse_duration(text).unwrap().1.as_nanos() as f64),
            _ => json!(text),
        };
        let keys = key.split('/');
        *keys.fold(&mut root, |map, key| &mut map[key.to_uppercase()]) = value;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, root.to_string()).unwrap();
    load(&[format!("--config-file={}", file.path().display())], &[]).unwrap()
}

/// The fields of the configuration by name, as text.
fn fields(config: &ServerConfig) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::<String, String>::new();
    let mut current = String::new();
    for line in format!("{config:#?}\n{:#?}", config.extended()).lines() {
        let top = line
            .strip_prefix("    ")
            .filter(|rest| !rest.starts_with(' '));
        if let Some((name, _)) = top.and_then(|rest| rest.split_once(':')) {
            current = name.to_owned();
        }
        fields.entry(current.clone()).or_default().push_str(line);
    }
    // `Debug` of the gates repeats the extended settings.
    fields.insert("feature_gates".into(), config.feature_gates.to_string());
    // This names the source of the settings, and is none of them.
    fields.remove("config_file");
    // `Debug` hides the login.
    let login = config.registry.as_ref().and_then(|it| it.login.as_ref());
    if let Some(RegistryLogin::User(name, password)) = login {
        let text = fields.get_mut("registry").unwrap();
        text.extend([name.as_str(), password.as_str()]);
    }
    let follow = config.extended().follow.as_ref();
    if let Some(login) = follow.and_then(|it| it.login.as_ref()) {
        fields.get_mut("follow").unwrap().push_str(&login.password);
    }
    fields
}

/// The server's code outside `config` and tests, without white space.
fn consumers(path: &Path) -> String {
    let name = path.file_name().unwrap().to_str().unwrap();
    if name == "config" || name.contains("tests") {
        return String::new();
    }
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|it| consumers(&it.unwrap().path())).collect(),
        Err(_) => {
            let text = fs::read_to_string(path).unwrap_or_default();
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            code.split_whitespace().collect()
        }
    }
}

fn server_code() -> String {
    let server = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let crates = [".", "base", "store", "state", "offline", "duties"];
    crates
        .map(|name| consumers(&server.join(name).join("src")))
        .concat()
}

#[test]
fn every_flag_has_a_case() {
    let tried = cases().into_iter().map(|case| case[0].0);
    let listed: BTreeSet<_> = tried.chain(WITHOUT_CASE).collect();
    assert_eq!(listed, table::all().map(|flag| flag.name).collect());
}

#[test]
fn every_flag_acts_or_is_named_from_each_source() {
    let code = server_code().replace(".extended()", "");
    for case in cases() {
        let (tried, needed) = case.split_first().unwrap();
        let name = tried.0;
        let others = needed.iter().filter(|other| other.0 != name);
        let case: Vec<_> = others.chain([tried]).copied().collect();
        let Loaded { config, notices } = from_flags(&case);
        let after = fields(&config);
        for other in [from_environment(&case), from_file(&case)] {
            assert_eq!(fields(&other.config), after, "{name}");
            assert_eq!(named(&other.notices), named(&notices), "{name}");
        }
        if table::find(name).unwrap().support == Support::Ineffective {
            assert_eq!(named(&notices), [name]);
            continue;
        }
        assert!(named(&notices).is_empty(), "{name}: {notices:?}");
        // Listeners set the option with either value, in etcd too.
        if name == "socket-reuse-address" {
            continue;
        }
        let before = match name {
            // Its TLS listener needs some certificate.
            "auto-tls" => {
                from_flags(&[needed, &[("cert-file", "", "c"), ("key-file", "", "k")]].concat())
            }
            _ => from_flags(needed),
        };
        let before = fields(&before.config);
        let mut changed = after.keys().filter(|field| after[*field] != before[*field]);
        let is_read = changed.any(|field| code.contains(&format!("config.{field}")));
        assert!(is_read, "--{name} changes nothing that the server reads");
    }
}

#[test]
fn every_gate_acts_or_is_named() {
    let code = server_code();
    let base = "feature-gates=LeaseCheckpoint=true";
    let before = from_words(base).config;
    for gate in FeatureGate::ALL {
        let (name, on) = (gate.name(), !gate.default());
        let Loaded { config, notices } = from_words(&format!("{base} feature-gates={name}={on}"));
        let acts = code.contains(&format!("FeatureGate::{gate:?})"))
            || code.contains(&format!("FeatureGate::{gate:?};"))
            || config.compact_hash_check_interval != before.compact_hash_check_interval;
        assert_eq!(config.feature_gates.is_enabled(gate), on);
        assert_ne!(acts, named(&notices) == [name], "{name}");
    }
    let notices = from_words("feature-gates=AllAlpha=true").notices;
    let inert = [
        "LeaseCheckpointPersist",
        "PriorityRequest",
        "SetMemberLocalAddr",
    ];
    assert_eq!(named(&notices), inert);
}

#[test]
fn a_flag_without_its_prerequisite_is_named() {
    for words in [
        "auth-token=simple,ttl=5s",
        "auth-token-ttl=5 auth-token=jwt,ttl=0",
        "auto-compaction-mode=revision",
        "auto-compaction-retention=-5h",
        "compact-hash-check-time=5s",
        "discovery-cacert=a",
        "discovery-srv-name=a",
        "enable-log-rotation log-outputs=stderr,stdout",
        "initial-cluster-token=a discovery-token=b discovery-endpoints=c:1",
        "log-rotation-config-json={}",
        "metrics=extensiv",
        "self-signed-cert-validity=2",
        "trusted-ca-file=a",
    ] {
        let name = words.split(['=', ' ']).next().unwrap();
        assert_eq!(named(&from_words(words).notices), [name]);
    }
}
