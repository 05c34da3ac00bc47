//! Reads the store of etcd's v2 API: the members that etcd lists there, and the users' keys.
//!
//! The keys are not moved, only counted and named. They are those of the newest Raft snapshot,
//! changed by the v2 requests in the log after it. Conditions on values and indexes are not
//! evaluated; where one decides, the key is assumed to stay, so the count is an upper bound.
//! Source: etcd 3.4 and 3.5.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;

use super::members::quoted;

/// A key or directory of the store.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Node {
    path: String,
    pub(super) value: String,
    expire_time: String,
    /// `None` for a key.
    children: Option<BTreeMap<String, Self>>,
}

impl Node {
    /// The directory in which etcd describes its cluster. The users' keys are skipped, so that
    /// no depth of theirs can make it unreadable.
    pub(super) fn of_cluster(store: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Top {
            #[serde(default, rename = "0")]
            cluster: Node,
        }
        top::<Top>(store).map(|top| top.cluster)
    }

    fn of_keys(store: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Top {
            #[serde(default, rename = "1")]
            keys: Node,
        }
        top::<Top>(store).map(|top| top.keys)
    }

    pub(super) fn child(&self, name: &str) -> Option<&Self> {
        self.children.as_ref()?.get(name)
    }

    pub(super) fn children(&self) -> impl Iterator<Item = (&String, &Self)> {
        self.children.iter().flatten()
    }
}

/// Decodes the children of the store's root.
fn top<T: for<'a> Deserialize<'a>>(store: &[u8]) -> Option<T> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Store<T> {
        root: Root<T>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Root<T> {
        children: T,
    }
    let store: Store<T> = serde_json::from_slice(store).ok()?;
    Some(store.root.children)
}

/// The keys of the v2 API. `Display` counts them and names the first few.
#[derive(Debug, Default)]
pub struct V2Keys {
    /// When each key expires, in nanoseconds since 1970.
    expiries: BTreeMap<String, i64>,
    /// The time of etcd's last sweep of expired keys.
    swept: i64,
    /// Some part of the store could not be read.
    pub(super) is_partial: bool,
}

impl V2Keys {
    /// The keys in the store of a Raft snapshot.
    pub(super) fn of_store(store: &[u8]) -> Self {
        let (mut keys, root) = (Self::default(), Node::of_keys(store));
        keys.is_partial = root.is_none() && !store.is_empty();
        let mut nodes: Vec<&Node> = root.iter().collect();
        while let Some(node) = nodes.pop() {
            nodes.extend(node.children().map(|(_, child)| child));
            if let (None, Some(path)) = (&node.children, key_path(&node.path)) {
                let time = chrono::DateTime::parse_from_rfc3339(&node.expire_time).ok();
                // The year 1, which stands for never, is out of this range.
                let expiry = time.and_then(|time| time.timestamp_nanos_opt());
                let expiry = expiry.unwrap_or(NEVER);
                keys.expiries.insert(path.to_owned(), expiry);
            }
        }
        keys
    }

    /// Follows the request in the entry at `index`.
    pub(super) fn apply(&mut self, index: u64, encoded: Bytes) {
        let Some(request) = Request::of_entry(encoded) else {
            self.is_partial = true;
            return;
        };
        let expiry = match request.expiration {
            0 => NEVER,
            time => time,
        };
        let is_compared = request.previous_index > 0 || !request.previous_value.is_empty();
        let path = String::from_utf8_lossy(&request.path);
        match (&request.method[..], key_path(&path)) {
            (b"SYNC", _) => self.swept = self.swept.max(request.time),
            (b"PUT" | b"POST", Some(_)) if request.is_directory => {}
            (b"PUT", Some(path)) if is_compared || request.must_exist.is_some() => {
                let may_create = request.must_exist == Some(false);
                if may_create || self.expiries.contains_key(path) {
                    let held = self.expiries.entry(path.to_owned()).or_insert(expiry);
                    *held = expiry.max(*held);
                }
            }
            (b"PUT", Some(path)) => {
                self.expiries.insert(path.to_owned(), expiry);
            }
            // etcd names the key after a counter that is not followed here.
            (b"POST", Some(path)) => {
                let name = format!("{path}/<appended by entry {index}>");
                self.expiries.insert(name, expiry);
            }
            (b"DELETE", Some(path)) if !is_compared && !path.is_empty() => {
                self.expiries.remove(path);
                if request.is_recursive {
                    // '0' is the character after '/'.
                    let below = self.expiries.range(format!("{path}/")..format!("{path}0"));
                    for key in below.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                        self.expiries.remove(&key);
                    }
                }
            }
            _ => {}
        }
    }

    /// Whether there is nothing to warn of.
    pub fn is_empty(&self) -> bool {
        !self.is_partial && self.paths().next().is_none()
    }

    fn paths(&self) -> impl Iterator<Item = &str> {
        let live = self.expiries.iter().filter(|key| *key.1 > self.swept);
        live.map(|(path, _)| path.as_str())
    }
}

impl fmt::Display for V2Keys {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.paths().count();
        match self.is_partial {
            true => write!(out, "etcd's v2 store cannot be read in full; found {count}")?,
            false => write!(out, "up to {count}")?,
        }
        for (position, path) in self.paths().take(NAMED_COUNT_MAX).enumerate() {
            let separator = if position == 0 { ':' } else { ',' };
            write!(out, "{separator} {}", quoted(path))?;
        }
        match count > NAMED_COUNT_MAX {
            true => write!(out, " and {} more", count - NAMED_COUNT_MAX),
            false => Ok(()),
        }
    }
}

/// The path as a client knows it, unless it is one of etcd's own.
fn key_path(stored: &str) -> Option<&str> {
    let path = stored.strip_prefix("/1")?;
    (path.is_empty() || path.starts_with('/')).then_some(path)
}

#[derive(Message)]
struct Request {
    #[prost(bytes = "bytes", tag = "2")]
    method: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    path: Bytes,
    #[prost(bool, tag = "5")]
    is_directory: bool,
    #[prost(bytes = "bytes", tag = "6")]
    previous_value: Bytes,
    #[prost(uint64, tag = "7")]
    previous_index: u64,
    #[prost(bool, optional, tag = "8")]
    must_exist: Option<bool>,
    #[prost(int64, tag = "9")]
    expiration: i64,
    #[prost(bool, tag = "12")]
    is_recursive: bool,
    #[prost(int64, tag = "15")]
    time: i64,
}

impl Request {
    /// An entry holds the request itself, or wraps it in field 2, the number of its method.
    fn of_entry(encoded: Bytes) -> Option<Self> {
        let outer = Self::decode(encoded).ok()?;
        match outer.method.iter().all(u8::is_ascii_uppercase) {
            true => Some(outer),
            false => Self::decode(outer.method).ok(),
        }
    }
}

const NEVER: i64 = i64::MAX;
const NAMED_COUNT_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: &'static str, path: &str) -> Request {
        Request {
            method: method.into(),
            path: path.to_owned().into(),
            ..Request::default()
        }
    }

    #[test]
    fn keys_are_followed_from_the_snapshot_through_the_log() {
        let store = br#"{"Root":{"Children":{"1":{"Path":"/1","Children":{
            "a":{"Path":"/1/a","ExpireTime":"0001-01-01T00:00:00Z","Children":null},
            "t":{"Path":"/1/t","ExpireTime":"1970-01-01T00:00:01Z","Children":null},
            "d":{"Path":"/1/d","Children":{"x":{"Path":"/1/d/x"}}}}}}}}"#;
        let mut keys = V2Keys::of_store(store);
        assert_eq!(keys.to_string(), r#"up to 3: "/a", "/d/x", "/t""#);
        let changed = |method, path, change: fn(&mut Request)| {
            let mut request = request(method, path);
            change(&mut request);
            request
        };
        let wrapped = Request {
            method: request("PUT", "/1/d2").encode_to_vec().into(),
            ..Request::default()
        };
        for request in [
            wrapped,
            request("PUT", "/0/version"),
            request("POST", "/1/q"),
            changed("PUT", "/1/absent", |it| it.must_exist = Some(true)),
            changed("PUT", "/1/empty", |it| it.is_directory = true),
            changed("DELETE", "/1/a", |it| it.previous_index = 9),
            changed("DELETE", "/1/d", |it| it.is_recursive = true),
            changed("SYNC", "", |it| it.time = 2_000_000_000),
        ] {
            keys.apply(7, request.encode_to_vec().into());
        }
        let expected = r#"up to 3: "/a", "/d2", "/q/<appended by entry 7>""#;
        assert_eq!(keys.to_string(), expected);
    }

    #[test]
    fn the_list_is_short_and_an_unreadable_store_is_not_empty() {
        let mut keys = V2Keys::of_store(b"");
        assert!(keys.is_empty() && !V2Keys::of_store(b"{").is_empty());
        for number in 0..25 {
            let path = format!("/1/{number}\n{}", "x".repeat(9000));
            keys.apply(1, request("PUT", &path).encode_to_vec().into());
        }
        let text = keys.to_string();
        assert!(text.starts_with("up to 25: ") && text.ends_with(" and 15 more"));
        assert!(text.len() < 1500 && !text.contains('\n'), "{text}");
    }
}
