//! The commands of a script.

use std::collections::BTreeMap;
use std::sync::{Arc, atomic::Ordering};
use std::time::{Duration, Instant};

use prost::Message;
use quoin_archive::storage::Memory;
use quoin_proto::etcdserverpb::{CompactionRequest, PutRequest, PutResponse};
use quoin_proto::quoinapipb::{MoveRequest, finding::Kind, move_request::Verb};
use tempfile::TempDir;

use super::Trace;
use super::link::{Callee, Link};
use super::member::{self, Scribe, archive_mark, move_mark};
use crate::bootstrap::simulated::SimulatedMember;

/// On the real clock, because the paused one runs on while a thread of the archive works.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The clusters of one script, and their archive.
pub(super) struct Scene {
    clusters: BTreeMap<String, Callee>,
    archive: Memory,
    trace: Trace,
    /// Holds downloaded snapshots, which are real files.
    scratch: TempDir,
}

impl Scene {
    pub(super) fn new(trace: Trace) -> Self {
        Self {
            clusters: BTreeMap::new(),
            archive: Memory::default(),
            trace,
            scratch: TempDir::new().unwrap(),
        }
    }

    pub(super) async fn run(&mut self, command: &str) {
        let began = Instant::now();
        tokio::select! {
            () = self.execute(command) => {}
            () = until(|| began.elapsed() > WAIT_MAX) => panic!("{command} hung: {:?}", self.trace),
        }
    }

    async fn execute(&mut self, command: &str) {
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["start", name] => self.start(name, None, false).await,
            ["start", name, "following", source] => self.start(name, Some(source), false).await,
            ["start", name, "archiving"] => self.start(name, None, true).await,
            ["put", name, key] => self.put(name, key).await,
            ["compact", name] => {
                let revision = self.member(name).store().revision();
                let request = CompactionRequest {
                    revision,
                    physical: false,
                };
                self.call::<()>(name, "/etcdserverpb.KV/Compact", request)
                    .await;
            }
            ["move", name, verb, ref options @ ..] => self.act(name, verb, options).await,
            ["lose-next-fence-reply", name] => {
                let loses = &self.clusters[name].loses_next_fence_reply;
                loses.store(true, Ordering::Relaxed);
            }
            ["delay-next-txn", name] => {
                self.clusters[name]
                    .delays_next_txn
                    .store(true, Ordering::Relaxed);
            }
            ["slow-next-snapshot", name] => {
                let slows = &self.clusters[name].slows_next_snapshot;
                slows.store(true, Ordering::Relaxed);
            }
            ["link-to", name, state @ ("down" | "up")] => {
                self.clusters[name]
                    .is_cut_off
                    .store(state == "down", Ordering::Relaxed);
            }
            ["empty-the-archive"] => self.archive.objects.lock().clear(),
            ["wait", name, "archived"] => {
                let store = self.member(name).store();
                let archived = || archive_mark(store, name).archived;
                until(|| archived() >= Some(store.newest_change())).await;
            }
            ["wait", name, "has", other] => {
                let [own, theirs] = [name, other].map(|it| self.member(it).store());
                until(|| own.revision() == theirs.revision()).await;
            }
            ["wait", name, "mirrored"] => {
                let store = self.member(name).store();
                let mirrored = || move_mark(store).mirrored_revision;
                until(|| mirrored() == store.revision()).await;
            }
            ["wait", name, phase] => {
                let store = self.member(name).store();
                let found = || format!("{:?}", move_mark(store).phase());
                until(|| found() == phase).await;
            }
            ["sleep", seconds] => {
                tokio::time::sleep(Duration::from_secs(seconds.parse().unwrap())).await;
            }
            _ => panic!("unknown command: {command}"),
        }
    }

    /// A cluster with the name `etcd` passes for one.
    fn callee(&mut self, name: &str) -> Callee {
        let new = || Callee {
            is_etcd: name == "etcd",
            ..Callee::default()
        };
        let callee = self.clusters.entry(name.to_owned()).or_insert_with(new);
        callee.clone()
    }

    fn member(&self, name: &str) -> &SimulatedMember {
        self.clusters[name].member.get().unwrap()
    }

    async fn start(&mut self, name: &str, source: Option<&str>, archives: bool) {
        let source = source.map(|source| quoin_follow::Source {
            endpoints: vec![source.to_owned()],
            dial: Arc::new(Link {
                label: format!("{name} asks {source}"),
                callee: self.callee(source),
                trace: self.trace.clone(),
            }),
            login: None,
            scratch: self.scratch.path().to_owned(),
            key_file: None,
            reserve_bytes: 256 << 20,
            spool_bytes: 1 << 20,
            batch_bytes: 1 << 20,
            backlog_revisions_max: 1000,
            request_bytes_max: 1 << 20,
            admits_more: false,
            requires_auth: false,
        });
        let scribe = Scribe {
            name: name.to_owned(),
            trace: self.trace.clone(),
            archive: archives.then(|| self.archive.clone()),
        };
        let started = Box::pin(member::start(scribe, source)).await;
        self.callee(name).member.set(started).unwrap();
        let store = self.member(name).store();
        until(|| store.read().backend().is_finalized()).await;
    }

    async fn put(&self, name: &str, key: &str) {
        let request = PutRequest {
            key: key.to_owned().into(),
            ..PutRequest::default()
        };
        let reply = self.call::<PutResponse>(name, "/etcdserverpb.KV/Put", request);
        if let Some(reply) = reply.await {
            let revision = reply.header.unwrap().revision;
            self.trace
                .note(format!("{name} answers: revision {revision}"));
        }
    }

    async fn act(&self, name: &str, verb: &str, options: &[&str]) {
        let request = MoveRequest {
            verb: Verb::from_str_name(&verb.to_uppercase()).unwrap().into(),
            way_back_seconds: 86_400 * u32::from(options.contains(&"way-back")),
            force: options.contains(&"force"),
            ..MoveRequest::default()
        };
        let mover = self.member(name).mover();
        let reply = mover.act(request, options.contains(&"reverse-replication"), 0);
        let reply = reply.await.unwrap();
        // The leader's next session races with the answer.
        tokio::time::sleep(Duration::from_millis(100)).await;
        let outcome = if reply.is_done { "done" } else { "not done" };
        self.trace.note(format!("{name} answers: {outcome}"));
        for finding in reply.findings {
            if let Kind::Failure | Kind::Obstacle = finding.kind() {
                self.trace.note(format!("  {}", finding.text));
            }
        }
    }

    /// A refusal goes into the trace.
    async fn call<R: Message + Default + 'static>(
        &self,
        name: &str,
        path: &'static str,
        request: impl Message + 'static,
    ) -> Option<R> {
        let reply = self.member(name).client(None).unary(path, request).await;
        let note = |text: &str| self.trace.note(format!("{name} refuses: {text}"));
        reply.inspect_err(|status| note(status.message())).ok()
    }
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
