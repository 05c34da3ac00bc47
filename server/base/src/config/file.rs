//! Maps the keys of the YAML configuration file onto flags.
//!
//! etcd converts the file to JSON and decodes that with Go's rules: keys match in any case, null
//! leaves the default, an integer may be written as a float, and durations are nanoseconds.
//! Quoin also accepts every flag's name as a key, and text where etcd wants a number or a list.

use std::io::{self, Read as _};

use serde_json::{Map, Value};

use super::flags::Values;
use super::go_values::parse_signed;
use super::load::Notice;
use super::no_effect::note_no_effect;
use super::table::{self, Flag, Kind, Support};
use super::{registry, yaml};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The keys that hold maps of further keys.
const SECTIONS: [&str; 7] = [
    "client-transport-security",
    "peer-transport-security",
    "socket-options",
    "discovery-config",
    "discovery-config.client",
    "discovery-config.client.secure",
    "discovery-config.client.auth",
];

const SET_TWICE: &str = "set more than once; only one of the values counts";

/// The bytes of the file.
pub(super) fn read(path: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let length = std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => format!("open {path}: no such file or directory"),
            io::ErrorKind::PermissionDenied => format!("open {path}: permission denied"),
            _ => format!("open {path}: {error}"),
        })?;
    if length as u64 > FILE_BYTES_MAX {
        return Err(format!(
            "{path} is not a configuration file: it has more than {FILE_BYTES_MAX} bytes"
        ));
    }
    Ok(bytes)
}

/// The flag values that the file sets.
pub(super) fn parse(bytes: &[u8], notices: &mut Vec<Notice>) -> Result<Values, String> {
    let document = yaml::parse(bytes)
        .map_err(|error| format!("error converting YAML to JSON: yaml: {error}"))?;
    for key in &document.replaced_keys {
        note_no_effect(notices, key, SET_TWICE);
    }
    if document.has_more {
        note_no_effect(notices, "---", "only the first YAML document is read");
    }
    values_of(&document.root, str::to_ascii_lowercase, notices)
}

/// The values as builds without merges and case folding read them; `None` if those refused the
/// file. Call it after [`parse`], which bounds the expansion of aliases.
pub(super) fn parse_as_earlier_builds(bytes: &[u8]) -> Option<Values> {
    let root = serde_yaml_ng::from_slice(bytes).ok()?;
    values_of(&root, str::to_owned, &mut Vec::new()).ok()
}

fn values_of(
    root: &Value,
    fold_case: fn(&str) -> String,
    notices: &mut Vec<Notice>,
) -> Result<Values, String> {
    let mut reader = Reader {
        values: Values::default(),
        fold_case,
        notices,
    };
    match root {
        Value::Object(map) => reader.section("", map)?,
        Value::Null => {}
        _ => return Err("error unmarshaling JSON: the file is not a map of settings".to_owned()),
    }
    Ok(reader.values)
}

struct Reader<'a> {
    values: Values,
    fold_case: fn(&str) -> String,
    notices: &'a mut Vec<Notice>,
}

impl Reader<'_> {
    /// `prefix` is the section's path with a dot at its end, or empty at the top.
    fn section(&mut self, prefix: &str, map: &Map<String, Value>) -> Result<(), String> {
        // etcd sorts keys by their bytes, so `name` wins over `Name`. Sections come last: their
        // keys win over flag names at the top, which etcd does not read.
        let mut entries: Vec<_> = map.iter().filter(|(_, value)| !value.is_null()).collect();
        entries.sort_by_key(|&(key, value)| (value.is_object(), key));
        for (written, value) in entries {
            let key = (self.fold_case)(written);
            let (path, shown) = (format!("{prefix}{key}"), format!("{prefix}{written}"));
            match (SECTIONS.contains(&&*path), value, flag_of(prefix, &key)) {
                (true, Value::Object(map), _) => self.section(&format!("{path}."), map)?,
                (true, _, _) => note_no_effect(self.notices, &shown, "not a map of keys"),
                (false, _, None) => note_no_effect(self.notices, &shown, "unknown key"),
                (false, _, Some(flag)) => match self.set(flag, &path, value) {
                    // etcd does not read some of these keys, and so takes any value.
                    Err(_) if flag.support == Support::Ineffective => {
                        note_no_effect(self.notices, flag.name, flag.help);
                    }
                    other => other?,
                },
            }
        }
        Ok(())
    }

    fn set(&mut self, flag: &'static Flag, path: &str, value: &Value) -> Result<(), String> {
        let Some(text) = flag_text(flag, path, value)? else {
            return Ok(());
        };
        if self.values.is_set(flag.name) && self.values.text(flag.name) != text {
            note_no_effect(self.notices, path, SET_TWICE);
        }
        let set = self.values.set(flag, &text);
        set.map_err(|reason| match flag.kind {
            Kind::Urls => format!("unexpected error setting up {path}: {reason}"),
            _ => format!("invalid value \"{text}\" for {path}: {reason}"),
        })?;
        if let Value::Array(list) = value {
            self.values.set_list(flag, list.iter().map(word).collect());
        }
        Ok(())
    }
}

fn flag_of(prefix: &str, key: &str) -> Option<&'static Flag> {
    let name = match (prefix, key) {
        (_, "config-file" | "version") => return None,
        ("", "experimental-snapshot-catch-up-entries") => key.replace("catch-up", "catchup"),
        ("" | "client-transport-security.", "allowed-cn" | "allowed-hostname") => {
            format!("client-cert-{key}")
        }
        ("" | "client-transport-security.", _) => key.to_owned(),
        ("peer-transport-security.", "allowed-cn" | "allowed-hostname") => {
            format!("peer-cert-{key}")
        }
        ("peer-transport-security.", _) => format!("peer-{key}"),
        ("socket-options.", _) => format!("socket-{key}"),
        _ => return registry::file_key(&format!("{prefix}{key}")),
    };
    table::find(&name)
}

/// The value in the flag's grammar; `None` leaves the default.
fn flag_text(flag: &Flag, path: &str, value: &Value) -> Result<Option<String>, String> {
    let text = match (flag.kind, value) {
        (_, Value::Object(_)) => return Err(format!("{path} takes a value, not a map")),
        (Kind::Word(_), Value::String(word)) if word.is_empty() => return Ok(None),
        (_, Value::Array(list)) if list.is_empty() => return Ok(None),
        (_, Value::Array(list)) => list.iter().map(word).collect::<Vec<_>>().join(","),
        (Kind::Bool, Value::String(word)) => boolean(word).to_owned(),
        (Kind::Unsigned | Kind::Unsigned32 | Kind::Signed, _) => match integer(value) {
            Some(number) if number == "0" && flag.name == "self-signed-cert-validity" => {
                return Ok(None);
            }
            number => number.unwrap_or_else(|| word(value)),
        },
        (Kind::Duration, _) => match integer(value) {
            Some(number) => format!("{number}ns"),
            None if flag.support == Support::QuoinOnly => word(value),
            // etcd does not read these flag names as keys, and so takes `2s`.
            None if path.starts_with("discovery-") && path == flag.name => word(value),
            None => {
                return Err(format!(
                    "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal string \
                     into Go struct field configYAML.Config.{path} of type time.Duration"
                ));
            }
        },
        _ => word(value),
    };
    Ok(Some(text))
}

fn word(value: &Value) -> String {
    let text = value.as_str();
    text.map_or_else(|| value.to_string(), str::to_owned)
}

/// A number in decimal digits, without a fraction if it is whole. The YAML 1.1 forms `1_000` and
/// `010` (octal) arrive as text.
fn integer(value: &Value) -> Option<String> {
    match value {
        Value::Number(number) if number.is_f64() => Some(number.as_f64()?.to_string()),
        Value::Number(number) => Some(number.to_string()),
        Value::String(text) => {
            let digits = text.replace('_', "");
            let whole = parse_signed(&digits).ok().map(|number| number.to_string());
            let large = || Some(digits.parse::<u64>().ok()?.to_string());
            let float = || Some(digits.parse::<f64>().ok()?.to_string());
            whole.or_else(large).or_else(float)
        }
        _ => None,
    }
}

/// The booleans of YAML 1.1, which etcd's reader knows, in the words of flags.
fn boolean(word: &str) -> &str {
    match word {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => "true",
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => "false",
        other => other,
    }
}

#[cfg(test)]
#[path = "file_tests.rs"]
mod tests;
