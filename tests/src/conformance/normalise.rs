//! Makes replies of two servers comparable.
//!
//! Only what must differ between any two runs is replaced: ids of members and
//! of the cluster, terms, log indexes, addresses, sizes on disk, the version,
//! the seconds a lease has left, what is random in a token, a snapshot's bytes,
//! the words of a JSON parser. Zero stays absent, so presence is compared.
//! Long lists and long values are cut to a digest, to keep traces readable.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    time::{SystemTime, UNIX_EPOCH},
};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::{Map, Value, json};

use super::expand::Saved;

/// Lists longer than this show their ends and a digest.
const LIST_ITEMS_MAX: usize = 16;

/// Strings longer than this show a digest.
const TEXT_LENGTH_MAX: usize = 200;

/// Normalises a reply of the message type `kind` (its short name).
#[must_use]
pub fn normalise(kind: &str, mut reply: Value, saved: &Saved) -> Value {
    if kind == "LeaseTimeToLiveResponse" {
        time_to_live(&mut reply);
    }
    let mut reply = replace(kind, reply, saved);
    match kind {
        // Nothing may be in use yet, and zero is absent.
        "StatusResponse" => reply["dbSizeInUse"] = Value::from("#size"),
        "LeaseLeasesResponse" => sort(&mut reply, "leases"),
        "LeaseTimeToLiveResponse" => sort(&mut reply, "keys"),
        "AuthenticateResponse" => reply["token"] = token_form(&reply["token"]),
        "SnapshotResponse" => reply["remaining_bytes"] = Value::from("#size"),
        // Sorted by their random ids.
        _ => sort(&mut reply, "members"),
    }
    shorten(reply)
}

/// Normalises one line of the JSON gateway's response to the request `target`.
#[must_use]
pub fn normalise_line(target: &str, mut line: Value, saved: &Saved) -> Value {
    let kind = match target.split_once("/v3/").map_or("", |(_, route)| route) {
        "maintenance/status" => "StatusResponse",
        "maintenance/hash" => "HashResponse",
        "maintenance/snapshot" => "SnapshotResponse",
        "lease/timetolive" | "kv/lease/timetolive" => "LeaseTimeToLiveResponse",
        "lease/leases" | "kv/lease/leases" => "LeaseLeasesResponse",
        "auth/authenticate" => "AuthenticateResponse",
        _ => "",
    };
    if let Some(result) = line.get_mut("result") {
        *result = normalise(kind, result.take(), saved);
    } else if line.get("header").is_some() {
        line = normalise(kind, line, saved);
    } else if line["code"] == 3 {
        let message = line["message"].as_str().unwrap_or_default();
        if !message.starts_with("etcdserver: ") && !message.contains("grpc-timeout") {
            line["message"] = Value::from("#the parser's words");
        }
    }
    line
}

/// What is fixed in a token: the form of a simple one, or a JWT's header and claims.
fn token_form(token: &Value) -> Value {
    let decoded = |part: &str| {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(part).unwrap_or_default();
        let mut object: Map<String, Value> = serde_json::from_slice(&bytes).unwrap_or_default();
        object.sort_keys();
        Value::Object(object)
    };
    let parts: Vec<_> = token.as_str().unwrap_or_default().split('.').collect();
    match parts.as_slice() {
        [letters, index]
            if letters.bytes().all(|byte| byte.is_ascii_alphabetic())
                && index.parse::<u64>().is_ok() =>
        {
            Value::from(format!("#{} letters and an index", letters.len()))
        }
        [header, claims, _signature] => {
            let mut claims = decoded(claims);
            if let Some(claims) = claims.as_object_mut() {
                claims.retain(|name, _| name != "quoin_credential");
            }
            let now = SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default();
            let left = claims["exp"]
                .as_u64()
                .unwrap_or(0)
                .saturating_sub(now.as_secs());
            claims["exp"] = Value::from(format!("#in {} minutes", (left + 30) / 60));
            json!({"header": decoded(header), "claims": claims})
        }
        _ => token.clone(),
    }
}

/// The placeholder for a field that differs between servers, if it is one.
fn placeholder(kind: &str, name: &str) -> Option<&'static str> {
    Some(match (kind, name) {
        (_, "cluster_id" | "member_id" | "memberID" | "leader") => "#id",
        (_, "raft_term" | "raftTerm") => "#term",
        (_, "raftIndex" | "raftAppliedIndex") => "#index",
        (_, "dbSize" | "dbSizeInUse") => "#size",
        ("StatusResponse", "version") => "#version",
        ("HashResponse", "hash") => "#hash",
        ("member" | "members", "ID") => "#id",
        ("member" | "members", "peer_urls" | "client_urls" | "peerURLs" | "clientURLs") => "#url",
        ("SnapshotResponse", "blob") => "#bytes",
        _ => return None,
    })
}

/// `kind` is the message's name at the top and the field's name below.
fn replace(kind: &str, value: Value, saved: &Saved) -> Value {
    match value {
        Value::Object(object) => {
            let fields = object.into_iter().map(|(name, value)| {
                let value = match placeholder(kind, &name) {
                    Some(text) if !value.is_object() => Value::from(text),
                    _ => replace(&name, saved_name(&name, value, saved), saved),
                };
                (name, value)
            });
            Value::Object(fields.collect::<Map<_, _>>())
        }
        Value::Array(items) => items
            .into_iter()
            .map(|item| replace(kind, item, saved))
            .collect(),
        other => other,
    }
}

fn saved_name(field: &str, value: Value, saved: &Saved) -> Value {
    let is_chosen = matches!(field, "ID" | "lease" | "key");
    let name = saved
        .iter()
        .find(|(_, saved)| is_chosen && **saved == value);
    name.map_or(value, |(name, _)| Value::from(format!("${name}")))
}

/// A remaining time is compared as right or wrong: at most what was granted,
/// and not more than a few seconds less.
fn time_to_live(reply: &mut Value) {
    let number = |field: &str| {
        let quoted = || reply[field].as_str()?.parse().ok();
        reply[field].as_i64().or_else(quoted).unwrap_or(0)
    };
    let (granted, left) = (number("grantedTTL"), number("TTL"));
    if left > 0
        && (granted - 5..=granted).contains(&left)
        && let Some(field) = reply.get_mut("TTL")
    {
        *field = Value::from("#granted or little less");
    }
}

fn sort(reply: &mut Value, field: &str) {
    if let Some(Value::Array(items)) = reply.get_mut(field) {
        items.sort_by_key(ToString::to_string);
    }
}

fn shorten(value: Value) -> Value {
    match value {
        Value::String(text) if text.len() > TEXT_LENGTH_MAX => Value::from(format!(
            "#{} characters, digest {:016x}",
            text.len(),
            digest(&text)
        )),
        Value::Array(items) if items.len() > LIST_ITEMS_MAX => {
            let digest = digest(&Value::Array(items.clone()).to_string());
            let text = format!("#{} items, digest {digest:016x}", items.len());
            let (first, last) = (items.first().cloned(), items.last().cloned());
            let shown = [first, Some(Value::from(text)), last].into_iter().flatten();
            shown.map(shorten).collect()
        }
        Value::Array(items) => items.into_iter().map(shorten).collect(),
        Value::Object(object) => Value::Object(
            object
                .into_iter()
                .map(|(name, value)| (name, shorten(value)))
                .collect(),
        ),
        other => other,
    }
}

/// Stable over runs: the default hasher with its fixed keys.
fn digest(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_must_differ_is_replaced() {
        let saved = Saved::from([("l".to_owned(), json!(77))]);
        let reply = json!({
            "header": {"cluster_id": 5, "member_id": 6, "revision": 3, "raft_term": 2},
            "kvs": [{"key": "a", "lease": 77, "version": 1}],
        });
        let expected = json!({
            "header": {
                "cluster_id": "#id", "member_id": "#id", "revision": 3, "raft_term": "#term",
            },
            "kvs": [{"key": "a", "lease": "$l", "version": 1}],
        });
        assert_eq!(normalise("RangeResponse", reply, &saved), expected);
        let lease = json!({"ID": 1, "TTL": 99, "grantedTTL": 100, "keys": ["b", "a"]});
        let lease = normalise("LeaseTimeToLiveResponse", lease, &saved);
        assert_eq!(lease["keys"], json!(["a", "b"]));
        assert_ne!(lease["TTL"], json!(99));
    }
}
