//! Resolves the flags of the log: level, format, outputs and rotation.
//!
//! The texts of refusals are etcd's where it has one.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Map, Value};

use super::flags::Values;
use super::load::Notice;
use super::no_effect::note_no_effect;
use super::resolved::{LogFormat, LogLevel, LogOutput, LogRotation, LogsConfig};

/// Where journald receives its native protocol.
const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";
const ROTATION_FLAG: &str = "log-rotation-config-json";
const FILE_BYTES_DEFAULT: u64 = 100 << 20;

pub(super) fn resolve(values: &Values, notices: &mut Vec<Notice>) -> Result<LogsConfig, String> {
    match values.text("logger") {
        "zap" => {}
        // The default of etcd 3.4.
        "capnslog" => note_no_effect(notices, "logger", "lines have the format of zap"),
        other => return Err(format!("unknown logger option \"{other}\"")),
    }
    let format = match values.text("log-format") {
        "json" | "" => LogFormat::Json,
        "console" => LogFormat::Console,
        other => {
            return Err(format!(
                "unknown log format: {other}, supported values json, console"
            ));
        }
    };
    let mut outputs = outputs(values, notices)?;
    let discards = outputs.contains(&LogOutput::File("/dev/null".into()));
    if values.bool("enable-log-rotation") {
        enable_rotation(&mut outputs, values.text(ROTATION_FLAG), notices)?;
    }
    if discards {
        outputs.clear();
    }
    Ok(LogsConfig {
        level: level(values.text("log-level")).unwrap_or(LogLevel::Info),
        format,
        outputs,
    })
}

/// The level that a word of `--log-level` names, in any case. Source: zap.
pub(super) fn level(word: &str) -> Option<LogLevel> {
    Some(match &*word.to_ascii_lowercase() {
        "debug" => LogLevel::Debug,
        "info" | "" => LogLevel::Info,
        "warn" | "warning" => LogLevel::Warn,
        "error" => LogLevel::Error,
        "dpanic" | "panic" => LogLevel::Panic,
        "fatal" => LogLevel::Fatal,
        _ => return None,
    })
}

fn outputs(values: &Values, notices: &mut Vec<Notice>) -> Result<Vec<LogOutput>, String> {
    let mut words = values.list("log-outputs");
    words.sort_unstable();
    words.dedup();
    if words.is_empty() {
        return Err("--log-outputs is empty".to_owned());
    }
    if words.len() > 1 && words.iter().any(|word| word == "default") {
        return Err("multi logoutput for \"default\" is not supported yet".to_owned());
    }
    let mut outputs = Vec::new();
    for word in &words {
        let output = match word.as_str() {
            "default" | "stderr" => LogOutput::Stderr,
            "stdout" => LogOutput::Stdout,
            "systemd/journal" if cfg!(target_os = "linux") => {
                LogOutput::Journal(JOURNAL_SOCKET.into())
            }
            "systemd/journal" => {
                note_no_effect(notices, word, "needs Linux; the log goes to stderr");
                LogOutput::Stderr
            }
            other => LogOutput::File(file_path(other)?),
        };
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    Ok(outputs)
}

/// The path that a plain path or a `file:` URL names.
fn file_path(word: &str) -> Result<PathBuf, String> {
    let rest = match word.split_once(':') {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("file") && rest.starts_with('/') => {
            rest
        }
        _ => return Ok(word.into()),
    };
    let hosts = ["//localhost", "//"];
    let path = hosts.iter().find_map(|host| rest.strip_prefix(host));
    Some(path.unwrap_or(rest))
        .filter(|path| path.starts_with('/') && !path.contains(['?', '#']))
        .and_then(percent_decode)
        .map(|bytes| OsString::from_vec(bytes).into())
        .ok_or_else(|| {
            format!(
                "--log-outputs: {word:?} is not of the form file:///absolute/path, with %, ? and \
                 # written as %25, %3F and %23"
            )
        })
}

fn percent_decode(text: &str) -> Option<Vec<u8>> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    Some(bytes)
}

/// Replaces the one file among `outputs` by a rotated one.
fn enable_rotation(
    outputs: &mut [LogOutput],
    json: &str,
    notices: &mut Vec<Notice>,
) -> Result<(), String> {
    let rotation = rotation(json, notices)?;
    let is_one_stream = matches!(outputs, [LogOutput::Stderr | LogOutput::Stdout]);
    let mut files_count = 0;
    for output in outputs {
        if let LogOutput::File(path) = output {
            *output = LogOutput::RotatedFile(std::mem::take(path), rotation);
            files_count += 1;
        }
    }
    if is_one_stream || files_count > 1 {
        let text = "--log-outputs requires a single file path when --log-rotate-config-json is \
                    defined";
        return Err(text.to_owned());
    }
    if files_count == 0 {
        note_no_effect(notices, "enable-log-rotation", "log-outputs has no file");
    }
    Ok(())
}

/// Reads the JSON object of lumberjack, etcd's rotation library. Keys match in any case.
fn rotation(json: &str, notices: &mut Vec<Notice>) -> Result<LogRotation, String> {
    let map: Map<String, Value> = serde_json::from_str(json)
        .map_err(|error| format!("improperly formatted log rotation config: {error}"))?;
    let mut rotation = LogRotation {
        file_bytes_max: FILE_BYTES_DEFAULT,
        age_max: None,
        backups_max: None,
        local_time: false,
        compress: false,
    };
    for (key, value) in map.iter().filter(|(_, value)| !value.is_null()) {
        let invalid = |kind| format!("invalid log rotation config: {key} is not {kind}");
        let boolean = || value.as_bool().ok_or_else(|| invalid("true or false"));
        // Zero and less select the default.
        let positive = || {
            let number = value.as_i64().ok_or_else(|| invalid("a whole number"));
            number.map(|number| u64::try_from(number).ok().filter(|number| *number > 0))
        };
        match &*key.to_ascii_lowercase() {
            "maxsize" => {
                let bytes = positive()?.map(|megabytes| megabytes.saturating_mul(1 << 20));
                rotation.file_bytes_max = bytes.unwrap_or(FILE_BYTES_DEFAULT);
            }
            "maxage" => {
                let seconds = positive()?.map(|days| days.saturating_mul(86_400));
                rotation.age_max = seconds.map(Duration::from_secs);
            }
            "maxbackups" => rotation.backups_max = positive()?,
            "localtime" => rotation.local_time = boolean()?,
            "compress" => rotation.compress = boolean()?,
            _ => note_no_effect(notices, &format!("{ROTATION_FLAG}.{key}"), "unknown key"),
        }
    }
    Ok(rotation)
}
