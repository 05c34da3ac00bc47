//! The console's functions on values: Kubernetes' objects as YAML, and YAML's syntax.
//!
//! The page sends the values that it has read through the API. These functions see no store, so
//! permissions and the audit log apply to those reads alone.

use std::collections::HashSet;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use quoin_kubernetes::{Difference, Object, Scope, Secrets, Verdict};
use serde::{
    Deserialize, Deserializer,
    de::{Error as _, IgnoredAny},
};
use serde_json::{Value, from_slice, json};

use crate::gateway::Function;

/// The parser holds a document's events, about 100 bytes for each token.
const YAML_BYTES_MAX: usize = 256 * 1024;
/// For each token, libyaml's scanner visits every open bracket.
const YAML_BRACKETS_MAX: usize = 2000;

/// Those of one reply of Diff.
const CHANGES_MAX: usize = 10_000;

/// The function at `route` below the console's API.
pub(super) fn find(route: &str) -> Option<Function> {
    Some(match route {
        "value/decode" => |request| from_slice(request).map(decode),
        "value/diff" => |request| from_slice(request).map(diff),
        "value/check-yaml" => |request| from_slice(request).map(check_yaml),
        "value/review-revert" => |request| from_slice(request).map(review_revert),
        _ => return None,
    })
}

#[derive(Deserialize)]
struct DecodeRequest {
    value: Stored,
    reveal: bool,
}

/// An empty side is a key that does not exist.
#[derive(Deserialize)]
struct DiffRequest {
    before: Stored,
    after: Stored,
    reveal: bool,
}

#[derive(Deserialize)]
struct YamlRequest {
    text: String,
}

/// Changes as the call Diff has returned them.
#[derive(Deserialize)]
struct ReviewRequest {
    changes: Vec<Change>,
    is_named: bool,
    lost_uids: HashSet<String>,
}

#[derive(Deserialize)]
struct Change {
    before: Option<Pair>,
    after: Option<Pair>,
}

#[derive(Deserialize)]
struct Pair {
    key: Stored,
    #[serde(default)]
    value: Stored,
    #[serde(default)]
    lease: String,
}

/// A key or its value; base64 in a request.
#[derive(Default)]
struct Stored(Vec<u8>);

impl<'de> Deserialize<'de> for Stored {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(deserializer)?);
        bytes.map(Self).map_err(D::Error::custom)
    }
}

impl Stored {
    fn decode(&self, reveal: bool) -> Result<Option<Object>, quoin_kubernetes::Error> {
        quoin_kubernetes::decode(&self.0, if reveal { Secrets::Show } else { Secrets::Hide })
    }
}

fn decode(request: DecodeRequest) -> Value {
    match request.value.decode(request.reveal) {
        Ok(Some(object)) => json!({"object": {
            "api_version": object.api_version(),
            "kind": object.kind(),
            "encoding": object.encoding().to_string(),
            "yaml": object.yaml(),
            "redacted": object.is_redacted(),
        }}),
        Ok(None) => json!({}),
        Err(error) => json!({"error": error.to_string()}),
    }
}

/// The reply is empty if a side exists and does not decode.
fn diff(request: DiffRequest) -> Value {
    let side = |value: &Stored| {
        let object = value.decode(request.reveal).ok()?;
        (object.is_some() || value.0.is_empty()).then_some(object)
    };
    let (Some(before), Some(after)) = (side(&request.before), side(&request.after)) else {
        return json!({});
    };
    let (before, after) = (before.as_ref(), after.as_ref());
    let managers = after.into_iter().flat_map(|it| it.changed_by(before));
    json!({"diff": {
        "kind": after.or(before).map(Object::kind),
        "hunks": quoin_kubernetes::diff(before, after),
        "changed_by": managers.map(|it| it.to_string()).collect::<Vec<_>>(),
        "redacted": before.into_iter().chain(after).any(Object::is_redacted),
    }})
}

fn review_revert(
    ReviewRequest {
        changes,
        is_named,
        lost_uids,
    }: ReviewRequest,
) -> Value {
    let scope = Scope {
        is_named,
        lost_uids,
    };
    let review = |change: &Change| {
        let (past, present) = (change.before.as_ref(), change.after.as_ref());
        let difference = Difference {
            key: past.or(present).map_or(&[], |pair| &pair.key.0),
            past: past.map(|pair| &*pair.value.0),
            present: present.map(|pair| &*pair.value.0),
        };
        let lease = past.or(present).and_then(|pair| pair.lease.parse().ok());
        let is_claim = difference.is_claim(lease.unwrap_or(0));
        let (left, value) = match difference.verdict(&scope) {
            _ if is_claim && !is_named => (Some("Left to the holders of locks"), None),
            Verdict::Revert => (None, None),
            Verdict::Leave(reason) => (Some(reason), None),
            Verdict::Rewrite(value) => (None, Some(STANDARD.encode(value))),
        };
        let (rank, warning) = (difference.rank(), difference.warning());
        let uid = difference.lost_uid();
        json!({"lost_uid": uid, "left": left, "value": value, "rank": rank, "warning": warning})
    };
    json!({"reviews": Vec::from_iter(changes.iter().take(CHANGES_MAX).map(review))})
}

fn check_yaml(YamlRequest { text }: YamlRequest) -> Value {
    if text.len() > YAML_BYTES_MAX || text.matches(['[', '{']).count() > YAML_BRACKETS_MAX {
        let limits = format!("{YAML_BYTES_MAX} bytes and {YAML_BRACKETS_MAX} opening brackets");
        return json!({"error": format!("the check is limited to {limits}")});
    }
    // `IgnoredAny` expands no alias.
    let mut documents = serde_yaml_ng::Deserializer::from_str(&text);
    let error = documents.find_map(|document| IgnoredAny::deserialize(document).err());
    json!({"error": error.map(|error| error.to_string())})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(route: &str, request: &Value) -> Value {
        find(route).unwrap()(request.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn a_secret_is_in_a_reply_only_if_revealed() {
        let secret = r#"{"apiVersion":"v1","kind":"Secret","metadata":{},"data":{"a":"c2VjcmV0"}}"#;
        let value = STANDARD.encode(secret);
        for reveal in [false, true] {
            let request = json!({"value": value, "before": value, "after": "", "reveal": reveal});
            for (route, field) in [("value/decode", "object"), ("value/diff", "diff")] {
                let reply = call(route, &request);
                assert_eq!(reply[field]["redacted"], !reveal, "{reply}");
                assert_eq!(reply.to_string().contains("c2VjcmV0"), reveal, "{reply}");
            }
        }
    }

    #[test]
    fn a_revert_leaves_the_keys_that_are_named_after_their_leases() {
        for (side, key, lease, value, is_left) in [
            ("after", "lock/4d", "77", "", true),
            ("after", "election/-4d", "-77", "eA==", true),
            ("before", "lock/4d", "77", "", true),
            ("before", "election/4d", "77", "eA==", true),
            ("before", "service/host", "77", "eA==", false),
            ("after", "lock/4d", "78", "", false),
            ("after", "item/0", "0", "", false),
        ] {
            let change =
                json!({side: {"key": STANDARD.encode(key), "lease": lease, "value": value}});
            let request = json!({"changes": [change], "is_named": false, "lost_uids": []});
            let reply = call("value/review-revert", &request);
            assert_eq!(
                reply["reviews"][0]["left"].is_string(),
                is_left,
                "{request}"
            );
        }
    }

    #[test]
    fn the_yaml_check_reads_every_document_within_its_limits() {
        let is_valid =
            |text: &str| call("value/check-yaml", &json!({"text": text}))["error"].is_null();
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        for text in [
            "",
            "a: !tag 1\n---\n- b",
            "a: &a [*a, *a]",
            &nested(YAML_BRACKETS_MAX),
        ] {
            assert!(is_valid(text), "{text}");
        }
        let (long, deep) = (
            "a".repeat(YAML_BYTES_MAX + 1),
            nested(YAML_BRACKETS_MAX + 1),
        );
        for text in [
            "a: 1\n---\nb: [",
            "a: *none",
            "a:\n\tb: 1",
            "[a] b",
            &long,
            &deep,
        ] {
            assert!(!is_valid(text), "{text}");
        }
    }
}
