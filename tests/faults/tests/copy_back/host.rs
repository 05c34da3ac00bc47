//! A machine with one managed member, seen as a client and a monitoring system see it.

use std::{collections::BTreeSet, path::Path, time::Duration, time::Instant};

use quoin_proto::etcdserverpb::{PutRequest, RangeRequest};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{http, wait};
use serde_json::Value;
use tokio::time::sleep;

pub(crate) type Keys = BTreeSet<String>;

/// An empty member that has refused the archive reads it again within this time.
const WAITING: Duration = Duration::from_secs(2);
/// The leader looks at the other timelines after six intervals.
const LOOK: Duration = Duration::from_millis(600);
/// The harness's own pause would leave too little of the processors to a dozen members.
const POLL: Duration = Duration::from_millis(100);
const MINUTE_NANOSECONDS: i64 = 60_000_000_000;

pub(crate) struct Host {
    cluster: Cluster,
    pub(crate) token: String,
}

impl Host {
    pub(crate) fn new(archive: &Path) -> Self {
        let url = format!("--archive=file://{}", archive.display());
        let flags = [&url, "--archive-interval=100ms", "--manage-membership"];
        // An empty member listens for a few election timeouts before it reads the archive.
        let timing = ["--heartbeat-interval=30", "--election-timeout=300"];
        let options = Options::new(1).interposed().flags(flags).flags(timing);
        Self {
            cluster: Cluster::prepare(options).unwrap(),
            token: "first".into(),
        }
    }

    pub(crate) fn data(&self) -> &Path {
        &self.cluster.member(0).unwrap().data
    }

    pub(crate) fn founding_flags(&self) -> String {
        let flags = self.cluster.founding_flags(0).unwrap().join(" ");
        format!("{flags} --initial-cluster-token={}", self.token)
    }

    pub(crate) fn shift_clock(&self, minutes: i64) {
        let control = self.cluster.control(0).unwrap();
        control.shift_clock(minutes * MINUTE_NANOSECONDS).unwrap();
    }

    /// Does nothing if the member runs.
    pub(crate) fn start(&mut self, flags: &[&str]) {
        let token = format!("--initial-cluster-token={}", self.token);
        let flags = [&[token.as_str()], flags].concat();
        self.cluster.set_flags(0, &flags).unwrap();
        self.cluster.start_all().unwrap();
    }

    pub(crate) fn force(&mut self) {
        self.kill();
        self.start(&["--force-new-cluster", "--manage-membership=false"]);
    }

    pub(crate) fn kill(&mut self) {
        self.cluster.kill_all().unwrap();
    }

    pub(crate) fn runs(&self) -> bool {
        !self.cluster.running().is_empty()
    }

    pub(crate) fn log(&self) -> String {
        self.cluster.logs().remove(0).1
    }

    /// The last line in which the running member has logged whether it owns the archive.
    fn standing(&mut self) -> Option<Value> {
        let output = self.cluster.process(0).ok()?.output();
        let is_standing = |it: &&str| it.contains("ownership.rs") && it.contains("\"timeline\"");
        serde_json::from_str(output.lines().rfind(is_standing)?).ok()
    }

    /// `None` unless the member runs and has looked at the archive.
    pub(crate) fn timeline(&mut self) -> Option<String> {
        Some(self.standing()?["timeline"].as_str()?.to_owned())
    }

    /// Returns whether the member then owns the archive. Until its first look, its metrics show
    /// what it knew before its start.
    pub(crate) async fn wait_look(&mut self) -> bool {
        let looked = wait::until("a look", wait::DEADLINE, async || {
            sleep(POLL).await;
            self.standing().ok_or("none")
        });
        looked.await.unwrap()["msg"] == "this cluster owns the archive"
    }

    /// `None` if the member waits for an operator.
    pub(crate) async fn keys_unless_waiting(&mut self) -> Option<Keys> {
        let started = Instant::now();
        let known = wait::until("a start", wait::DEADLINE, async || {
            let keys = self.read().await;
            let member = self.cluster.process(0).unwrap();
            let waits = started.elapsed() > WAITING && is_refusal(&member.output());
            keys.map(Some).or_else(|it| waits.then_some(None).ok_or(it))
        });
        known.await.unwrap()
    }

    pub(crate) async fn keys(&self) -> Keys {
        let keys = wait::until("a start", wait::DEADLINE, async || self.read().await);
        keys.await.unwrap()
    }

    async fn read(&self) -> Result<Keys, tonic::Status> {
        sleep(POLL).await;
        let all = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            ..RangeRequest::default()
        };
        let found = self.cluster.kv(0).unwrap().range(all).await?.into_inner();
        let keys = found.kvs.iter().map(|it| str::from_utf8(&it.key).unwrap());
        Ok(keys.map(str::to_owned).collect())
    }

    /// Returns the revision once it is in the archive.
    pub(crate) async fn write(&self, key: &str) -> i64 {
        let put = PutRequest {
            key: key.to_owned().into(),
            ..PutRequest::default()
        };
        let reply = wait::until("a write", wait::DEADLINE, async || {
            self.cluster.kv(0).unwrap().put(put.clone()).await
        });
        let revision = reply.await.unwrap().into_inner().header.unwrap().revision;
        self.wait_archived(revision).await;
        revision
    }

    async fn wait_archived(&self, revision: i64) {
        let archived = wait::until("an upload", wait::DEADLINE, async || {
            sleep(POLL).await;
            let archived = self.gauge("revision").await;
            (archived >= revision).then_some(()).ok_or(archived)
        });
        archived.await.unwrap();
    }

    /// Whether the member claims that an unattended restore would bring it back.
    async fn is_sound(&self) -> bool {
        self.gauge("owner").await == 1 && self.gauge("check_failing").await == 0
    }

    /// [`Self::is_sound`], once the result of the first look has reached the metrics.
    pub(crate) async fn is_sound_at_first(&mut self) -> bool {
        let owns = self.wait_look().await;
        sleep(LOOK).await;
        owns && self.is_sound().await
    }

    /// Whether [`Self::is_sound`] comes to be `expected` for three looks in a row.
    pub(crate) async fn settles_at(&mut self, expected: bool) -> bool {
        self.wait_look().await;
        let mut count = 0;
        let settled = wait::until("a steady state", wait::DEADLINE, async || {
            sleep(LOOK).await;
            let is_sound = self.is_sound().await;
            count = if is_sound == expected { count + 1 } else { 0 };
            (count == 3).then_some(()).ok_or(is_sound)
        });
        settled.await.is_ok()
    }

    async fn gauge(&self, name: &str) -> i64 {
        let port = self.cluster.member(0).unwrap().client_port;
        let value = http::metric(port, &format!("quoin_archive_{name}")).await;
        value.unwrap() as i64
    }
}

/// Whether the member's last reason to wait is none that passes by itself.
fn is_refusal(output: &str) -> bool {
    let reason = output.lines().rfind(|it| it.contains("member; waiting"));
    let passing = ["has just started", "\"reading ", "\"restoring "];
    reason.is_some_and(|reason| !passing.iter().any(|it| reason.contains(it)))
}
