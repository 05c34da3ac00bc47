//! Bits that are not what they were when they were written.
//!
//! A member is killed, bits of its files are flipped, and it is started again. It may
//! refuse, and is replaced by an empty member then; it may find that nobody needs what
//! was hit. It may not leave that open; and it may not serve anything that was not
//! written, which the judges of the round see to.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use quoin_proto::etcdserverpb::{
    HashKvRequest, RangeRequest, kv_client::KvClient, maintenance_client::MaintenanceClient,
};
use quoin_tests::{cluster::files_under, wait};
use tokio::time::timeout;

use super::{Begun, Nemesis, Remedy};
use crate::{
    Error, Result,
    soak::{fault::Fault, plan::Planned},
};

/// How long a member may take to refuse, or to serve.
const DECIDE_DEADLINE: Duration = wait::DEADLINE;

/// A member that was added has a vote after so long: it gets it when it has caught up.
/// Until then a cluster may not lose another one for good.
const VOTES_AFTER: Duration = Duration::from_secs(10);

/// Of a file of the store, one bit in so many bytes is flipped: each of its pages.
const STORE_EVERY_BYTES: usize = 4 << 10;

/// What a member makes of its damaged files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// It serves: nobody needed what was hit.
    Serves,
    /// It has ended.
    Refuses,
}

/// Members whose files have been damaged.
#[derive(Debug, Default)]
pub(super) struct Rot {
    /// May end by themselves.
    suspects: BTreeSet<usize>,
    /// Have refused, and are not replaced yet.
    refused: BTreeSet<usize>,
}

impl Rot {
    /// Whether a member runs on damaged files.
    pub(super) fn is_suspect(&self, member: usize) -> bool {
        self.suspects.contains(&member)
    }
}

impl Nemesis {
    pub(super) fn begin_rot(&mut self, planned: &Planned, target: usize) -> Result<Begun> {
        let mut begun = Begun::default();
        let here_count = self.at_hand().len();
        let is_whole = here_count + self.removed.len() == self.cluster.members_count();
        let is_fresh = self.added_at.is_some_and(|at| at.elapsed() < VOTES_AFTER);
        let is_busy = is_fresh || !self.rot.suspects.is_empty() || !self.learners.is_empty();
        if is_busy || !is_whole || here_count < 3 {
            // Two damaged copies of three would be a loss that nobody can prevent.
            "nobody, as others are away".clone_into(&mut begun.whom);
            return Ok(begun);
        }
        self.hold_down(target);
        self.kill(target)?;
        begun.remedies.push(Remedy::Rotten(target));
        let data = self.cluster.member(target)?.data.clone();
        let damaged = match planned.fault {
            Fault::RotLog => damage_log(&data, planned.choice)?,
            _ => damage_store(&data, planned.choice)?,
        };
        if let Some((path, flipped)) = damaged {
            self.rot.suspects.insert(target);
            let name = path.strip_prefix(&data).unwrap_or(&path).display();
            begun.whom = format!("m{target}, {flipped} bits of {name}");
            begun.proofs.push("flipped".to_owned());
        }
        Ok(begun)
    }

    /// Starts a member with damaged files, and replaces it if it refuses.
    pub(super) async fn start_rotten(&mut self, member: usize) -> Result<Option<String>> {
        if self.removed.contains(&member) {
            return Ok(None);
        }
        self.let_up(member)?;
        let what = format!("m{member} to decide");
        let decided = wait::until(&what, DECIDE_DEADLINE, async || {
            let ended = self.cluster.process(member).map(|process| process.ended());
            match ended {
                Ok(None) => match self.cluster.status(member).await {
                    Ok(_) => Ok(Decision::Serves),
                    Err(error) => Err(error.to_string()),
                },
                // Another fault may have killed it.
                _ => Ok(Decision::Refuses),
            }
        });
        let decision = decided.await.ok();
        self.conclude(member, decision).await
    }

    /// What has come of damaged files; there is no decision if it took too long.
    pub(super) async fn conclude(
        &mut self,
        member: usize,
        decision: Option<Decision>,
    ) -> Result<Option<String>> {
        match decision {
            Some(Decision::Serves) => Ok(Some("nobody needed them".to_owned())),
            Some(Decision::Refuses) => {
                self.refused(member)?;
                let is_replaced = self.replace_refused().await;
                Ok(is_replaced.then(|| "refused and replaced".to_owned()))
            }
            None => {
                // Other faults may keep it from both: it has to serve in the end.
                if self.open.is_empty() {
                    self.problems.push(format!(
                        "m{member} neither serves nor refuses after {DECIDE_DEADLINE:?}"
                    ));
                }
                Ok(None)
            }
        }
    }

    /// A member with damaged files has ended by itself: it stays down.
    fn refused(&mut self, member: usize) -> Result<()> {
        self.hold_down(member);
        self.cluster.kill(member)?;
        self.rot.refused.insert(member);
        Ok(())
    }

    /// Replaces members that have refused; true if there are none any more.
    async fn replace_refused(&mut self) -> bool {
        for member in self.rot.refused.clone() {
            if self.removed.contains(&member) || !self.replace(member).await.proofs.is_empty() {
                self.rot.refused.remove(&member);
                self.rot.suspects.remove(&member);
            }
        }
        self.rot.refused.is_empty()
    }

    /// Whether a member can read everything that it has stored: what was hit may have been
    /// needed by nobody so far.
    async fn reads_all(&self, member: usize) -> bool {
        let Ok(channel) = self.cluster.channel(member) else {
            return false;
        };
        // One in quarantine has a hash, and refuses everything else.
        let read = RangeRequest {
            key: "0".into(),
            serializable: true,
            ..RangeRequest::default()
        };
        let mut kv = KvClient::new(channel.clone());
        let served = timeout(DECIDE_DEADLINE, kv.range(read)).await;
        let mut client = MaintenanceClient::new(channel);
        let hashed = client.hash_kv(HashKvRequest { revision: 0 });
        let hashed = timeout(DECIDE_DEADLINE, hashed).await;
        matches!((served, hashed), (Ok(Ok(_)), Ok(Ok(_))))
    }

    /// Nobody is left to be replaced.
    pub(super) async fn settle_rot(&mut self) -> Result<()> {
        for member in self.rot.suspects.clone() {
            let ended = self.cluster.process(member).map(|process| process.ended());
            let has_ended = matches!(ended, Ok(Some(_)));
            let is_here = !has_ended && !self.removed.contains(&member);
            if has_ended || is_here && !self.reads_all(member).await {
                self.refused(member)?;
            }
        }
        if self.replace_refused().await {
            return Ok(());
        }
        let names = format!("{:?}", self.rot.refused);
        Err(Error::malformed(
            names,
            "damaged members that cannot be replaced",
        ))
    }
}

/// Flips one bit of a log, in front of its last quarter: what is at its end cannot be
/// told from a write that was never finished.
fn damage_log(data: &Path, choice: usize) -> Result<Option<(PathBuf, usize)>> {
    let mut logs = Vec::new();
    for path in files_under(&data.join("member/wal")) {
        let bytes = fs::read(&path).map_err(Error::io("a log to damage"))?;
        // Zeros are room that nobody has used yet.
        match bytes.iter().rposition(|byte| *byte != 0) {
            Some(end) => logs.push((path, bytes, end * 3 / 4)),
            None => continue,
        }
    }
    let chosen = choice % logs.len().max(1);
    let Some((path, mut bytes, used)) = logs.into_iter().nth(chosen) else {
        return Ok(None);
    };
    // Spread over the length by a number that no length is a multiple of.
    let at = choice.wrapping_mul(7919) % used.max(1);
    let flipped = flip(&mut bytes, [at]);
    fs::write(&path, bytes).map_err(Error::io("a log to damage"))?;
    Ok((flipped > 0).then_some((path, flipped)))
}

/// Flips a bit in each page of a file of the store.
fn damage_store(data: &Path, choice: usize) -> Result<Option<(PathBuf, usize)>> {
    let mut files = files_under(&data.join("member/backend"));
    let length = |path: &PathBuf| fs::metadata(path).map_or(0, |metadata| metadata.len());
    files.retain(|path| length(path) > 0);
    let Some(path) = files.get(choice % files.len().max(1)).cloned() else {
        return Ok(None);
    };
    let mut bytes = fs::read(&path).map_err(Error::io("a store to damage"))?;
    let first = choice % STORE_EVERY_BYTES.min(bytes.len());
    let places = (first..bytes.len()).step_by(STORE_EVERY_BYTES);
    let flipped = flip(&mut bytes, places);
    fs::write(&path, bytes).map_err(Error::io("a store to damage"))?;
    Ok((flipped > 0).then_some((path, flipped)))
}

fn flip(bytes: &mut [u8], places: impl IntoIterator<Item = usize>) -> usize {
    let mut flipped = 0;
    for place in places {
        if let Some(byte) = bytes.get_mut(place) {
            *byte ^= 1 << (place % 8);
            flipped += 1;
        }
    }
    flipped
}

#[cfg(test)]
mod tests {
    use quoin_proto::etcdserverpb::PutRequest;

    use super::{super::tests::of, *};
    use quoin_tests::cluster::{Cluster, Options};

    /// Soak seed 91053.
    #[tokio::test]
    async fn damage_that_nobody_has_read_is_found_before_the_round_is_judged() {
        const VALUE: &[u8] = b"a value that no client asks for again";
        let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
        let put = PutRequest {
            key: "unread".into(),
            value: VALUE.into(),
            ..PutRequest::default()
        };
        cluster.kv(2).unwrap().put(put).await.unwrap();
        cluster.terminate(2).await.unwrap();
        // A start reads the newest block, so the value must be in an older one.
        cluster.start_member(2).unwrap();
        cluster.wait_ready().await.unwrap();
        let later = PutRequest {
            key: "later".into(),
            ..PutRequest::default()
        };
        cluster.kv(2).unwrap().put(later).await.unwrap();
        cluster.terminate(2).await.unwrap();
        for path in files_under(&cluster.member(2).unwrap().data.join("member/backend")) {
            let mut bytes = fs::read(&path).unwrap();
            let places = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(VALUE));
            let places: Vec<_> = places.collect();
            flip(&mut bytes, places);
            fs::write(path, bytes).unwrap();
        }
        cluster.start_member(2).unwrap();
        cluster.wait_ready().await.unwrap();
        let mut nemesis = of(cluster);
        nemesis.rot.suspects.extend([1, 2]);
        nemesis.settle_rot().await.unwrap();
        assert_eq!(nemesis.at_hand(), [0, 1, 3]);
    }

    #[test]
    fn a_log_loses_one_bit_and_a_store_one_in_each_page() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(damage_log(data.path(), 3).unwrap(), None);
        let log = data.path().join("member/wal");
        let store = data.path().join("member/backend/one");
        let mut written = vec![7; 1000];
        written.resize(100_000, 0);
        for (folder, bytes) in [(&log, &written), (&store, &vec![7; 3 * STORE_EVERY_BYTES])] {
            fs::create_dir_all(folder).unwrap();
            fs::write(folder.join("file"), bytes).unwrap();
        }
        let (path, flipped) = damage_log(data.path(), 4711).unwrap().unwrap();
        let bytes = fs::read(path).unwrap();
        let differing = bytes
            .iter()
            .zip(&written)
            .filter(|(one, other)| one != other);
        assert_eq!((flipped, differing.count()), (1, 1));
        assert!(bytes[750..] == written[750..]);
        let (_, flipped) = damage_store(data.path(), 5039).unwrap().unwrap();
        assert_eq!(flipped, 3);
    }
}
