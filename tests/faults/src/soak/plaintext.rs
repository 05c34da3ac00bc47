//! Checks that the data directories of an encrypted cluster hold no plain text.
//!
//! Most keys and values of the workloads are so short that ciphertext would contain them by
//! chance. So a round begins by writing a long canary, which reaches the backend with the first
//! checkpoint, and every later member with a snapshot.

use std::fs;

use memchr::memmem;
use quoin_proto::etcdserverpb::PutRequest;
use quoin_tests::{
    cluster::{Cluster, files_under},
    wait,
};

use crate::{Error, Result};

/// The canary. Its key lies outside every range that the workloads and faults use.
const KEY: &str = "canary/JqX4vT9wLm2Z";
const VALUE: &str = "b7Rk0PzE5nYc8HsW3dGu6FaQ1oVi";

/// Writes the canary through the first member.
///
/// # Errors
/// No put is acknowledged in time.
pub(super) async fn write_canary(cluster: &Cluster) -> Result<()> {
    let client = cluster.kv(0)?;
    wait::until("the put of the canary", wait::DEADLINE, async || {
        let request = PutRequest {
            key: KEY.into(),
            value: VALUE.into(),
            ..PutRequest::default()
        };
        let mut client = client.clone();
        let reply = client.put(request).await;
        reply.map(drop).map_err(|status| status.to_string())
    })
    .await
}

/// Kills the members, and names each of their files that contains the canary or `last_key`.
/// The round wrote that key last, so the log still has its entry.
///
/// # Errors
/// A file cannot be read, or there are no files to search.
pub(super) fn find(cluster: &mut Cluster, last_key: &str) -> Result<Vec<String>> {
    cluster.kill_all()?;
    let mut paths = Vec::new();
    for position in 0..cluster.members_count() {
        paths.extend(files_under(&cluster.member(position)?.data));
    }
    if paths.is_empty() {
        return Err(Error::malformed("cluster", "no member has a file"));
    }
    let mut found = Vec::new();
    for path in paths {
        let name = path.display();
        let bytes = fs::read(&path).map_err(Error::io(name.to_string()))?;
        for text in [KEY, VALUE, last_key] {
            if memmem::find(&bytes, text.as_bytes()).is_some() {
                found.push(format!("{name} contains {text:?} in plain text"));
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_tests::cluster::Options;

    async fn found_with(options: Options) -> Vec<String> {
        let mut cluster = Cluster::start(options).await.unwrap();
        write_canary(&cluster).await.unwrap();
        cluster.terminate(0).await.unwrap();
        find(&mut cluster, "never written").unwrap()
    }

    #[tokio::test]
    async fn the_canary_is_found_in_log_and_backend_unless_they_are_encrypted() {
        let found = found_with(Options::new(1)).await;
        for folder in ["member/wal", "member/backend"] {
            for text in [KEY, VALUE] {
                let names = |line: &String| line.contains(folder) && line.contains(text);
                assert!(found.iter().any(names), "{folder}, {text}: {found:#?}");
            }
        }
        let found = found_with(Options::new(1).encrypted()).await;
        assert!(found.is_empty(), "{found:#?}");
    }
}
