//! A machine with one managed member, seen as a client and a monitoring system see it.

use std::{collections::BTreeSet, path::Path, time::Duration, time::Instant};

use quoin_proto::etcdserverpb::{PutRequest, RangeRequest};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{http, wait};
use serde_json::Value;

pub(crate) type Keys = BTreeSet<String>;

/// An empty member that has not served after this time, and has logged why, waits for an operator.
const WAITING: Duration = Duration::from_secs(3);
/// Three looks of the leader. A state that has lasted as long is no transition.
const STEADY: Duration = Duration::from_millis(1800);
const MINUTE_NANOSECONDS: i64 = 60_000_000_000;

pub(crate) struct Host {
    cluster: Cluster,
    pub(crate) token: String,
}

impl Host {
    pub(crate) fn new(archive: &Path) -> Self {
        let url = format!("--archive=file://{}", archive.display());
        let flags = [&url, "--archive-interval=100ms", "--manage-membership"];
        let options = Options::new(1).interposed().flags(flags);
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

    /// The timeline of which the leader has last logged whether it owns the archive.
    pub(crate) fn timeline(&self) -> Option<String> {
        let log = self.log();
        let mut lines = log.lines().rev().take_while(|it| !it.contains("Running: "));
        let line = lines.find(|it| it.contains(" own") && it.contains("\"timeline\""))?;
        let fields: Value = serde_json::from_str(line).ok()?;
        Some(fields["timeline"].as_str()?.to_owned())
    }

    /// `None` if the member waits for an operator.
    pub(crate) async fn keys_unless_waiting(&mut self) -> Option<Keys> {
        let started = Instant::now();
        let known = wait::until("a start", wait::DEADLINE, async || {
            let keys = self.read().await;
            let output = self.cluster.process(0).unwrap().output();
            let waits = started.elapsed() > WAITING && output.contains("not a member; waiting");
            keys.map(Some).or_else(|it| waits.then_some(None).ok_or(it))
        });
        known.await.unwrap()
    }

    pub(crate) async fn keys(&self) -> Keys {
        let keys = wait::until("a start", wait::DEADLINE, async || self.read().await);
        keys.await.unwrap()
    }

    async fn read(&self) -> Result<Keys, tonic::Status> {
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
            let archived = self.gauge("revision").await;
            (archived >= revision).then_some(()).ok_or(archived)
        });
        archived.await.unwrap();
    }

    /// Whether the member claims that an unattended restore would bring it back.
    async fn is_sound(&self) -> bool {
        self.gauge("owner").await == 1 && self.gauge("check_failing").await == 0
    }

    /// Whether the next few looks make [`Self::is_sound`] true.
    pub(crate) async fn becomes_sound(&self) -> bool {
        let sound = wait::until("a look", STEADY, async || {
            tokio::time::sleep(STEADY / 12).await;
            self.is_sound().await.then_some(()).ok_or(false)
        });
        sound.await.is_ok()
    }

    /// [`Self::is_sound`] after the first looks of a member that has just been started.
    pub(crate) async fn stays_sound(&self) -> bool {
        self.keys().await;
        tokio::time::sleep(2 * STEADY).await;
        self.is_sound().await
    }

    /// Whether [`Self::is_sound`] comes to rest at `expected`.
    pub(crate) async fn settles_at(&self, expected: bool) -> bool {
        let mut since = Instant::now();
        let settled = wait::until("a steady state", wait::DEADLINE, async || {
            tokio::time::sleep(STEADY / 6).await;
            if self.is_sound().await != expected {
                since = Instant::now();
            }
            (since.elapsed() >= STEADY).then_some(()).ok_or(!expected)
        });
        settled.await.is_ok()
    }

    async fn gauge(&self, name: &str) -> i64 {
        let port = self.cluster.member(0).unwrap().client_port;
        let value = http::metric(port, &format!("quoin_archive_{name}")).await;
        value.unwrap() as i64
    }
}
