//! One round: a cluster, clients and watches on it, faults by a plan, and a verdict on
//! everything that was seen.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use quoin_proto::etcdserverpb::{HashKvRequest, maintenance_client::MaintenanceClient};
use quoin_tests::{
    cluster::{Cluster, channel, refused},
    wait,
};
use tokio::task::JoinSet;

use super::{
    addresses::Addresses,
    client::{Caller, Shared},
    delays::Delays,
    fault::Fault,
    late,
    live::Live,
    means::Means,
    nemesis::{Nemesis, Recovery, Span},
    outside::{self, Outside},
    plaintext,
    plan::{Planned, plan},
    recorder::{Asked, Call, Recorder},
    standby::Standby,
    told::Told,
    verdict::{self, Seen, Verdict},
    watcher::{self, End, Shape, Watched},
    wire::Wire,
    workloads::{
        Noted, Workload, contend,
        informer::{self, Informed},
    },
};
use crate::{Error, Result, archive::ArchiveDirectory, checker::operation::Operation};

/// Watches of everything.
const WATCHES_COUNT: usize = 3;

/// Caches of the workload that has them.
const CACHES_COUNT: u32 = 3;

/// Clients from this number on keep caches; the one before ends the round.
const CACHES_FROM: u32 = 901;

/// Until a cluster without faults must be whole again.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// Between two bases of an archive, so that a round has several and expires some.
const BASE_SECONDS: u64 = 5;

/// Faults must outlast the time that `quoin-client` has to find another member.
const CLIENT_STRETCH: u32 = 3;

/// What a round is made of.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Decides the workload, the plan and what clients ask for. Not the order in which
    /// it all happens: these are real processes.
    pub seed: u64,
    /// Kinds of faults.
    pub faults: Vec<Fault>,
    /// Workloads, of which the seed draws one.
    pub workloads: Vec<Workload>,
    /// How long faults begin.
    pub length: Duration,
    /// Longest pause between two calls of a client.
    pub pause_max: Duration,
    /// What is broken.
    pub target: Target,
    /// Shows the round while it goes on.
    pub live: Live,
}

/// What is broken.
#[derive(Clone, Debug)]
pub enum Target {
    /// A fresh cluster.
    Own(Means),
    /// A cluster that runs already.
    Outside(Outside),
}

/// What came out of a round.
#[derive(Debug)]
pub struct Outcome {
    /// What clients did.
    pub workload: Workload,
    /// What was judged.
    pub verdict: Verdict,
    /// Everything that clients asked of keys with numbers.
    pub history: Vec<Operation>,
    /// All calls.
    pub calls: Vec<Call>,
    /// Everything that watches saw, by their names.
    pub watched: Vec<(String, Watched)>,
    /// The faults.
    pub spans: Vec<Span>,
    /// From the end of the last fault until every member served again.
    pub recovery: Duration,
    /// How soon the cluster served again, whenever nothing was wrong any more.
    pub recoveries: Vec<Recovery>,
    /// Logs of the members.
    pub logs: Vec<(String, String)>,
}

/// Runs a round.
///
/// # Errors
/// The cluster does not even start, or is not to be touched. Everything later is part
/// of the verdict.
pub async fn run(settings: &Settings) -> Result<Outcome> {
    let faults = possible(&settings.target, &settings.faults);
    let stretch = match Workload::draw(settings.seed, &settings.workloads) {
        Workload::Client => CLIENT_STRETCH,
        _ => 1,
    };
    let mut plan = plan(settings.seed, &faults, settings.length / stretch);
    for planned in &mut plan {
        (planned.from, planned.to) = (planned.from * stretch, planned.to * stretch);
    }
    carry_out(settings, &plan).await
}

/// Runs a round with another plan than that of its seed.
///
/// # Errors
/// As [`run`].
pub async fn carry_out(settings: &Settings, plan: &[Planned]) -> Result<Outcome> {
    match &settings.target {
        Target::Own(means) => own_round(means, settings, plan).await,
        Target::Outside(outside) => outside_round(outside, settings, plan).await,
    }
}

async fn own_round(means: &Means, settings: &Settings, plan: &[Planned]) -> Result<Outcome> {
    let archive = means.archive.then(ArchiveDirectory::create).transpose()?;
    let flags = archive
        .iter()
        .flat_map(|archive| archive.flags(BASE_SECONDS));
    let options = means.options(settings.seed).flags(flags);
    let mut cluster = Cluster::prepare(options)?;
    // Without an older founder the cluster would finalize itself, and shut the older build out.
    cluster.set_member_binary(0, means.other_binary.clone())?;
    cluster.start_all()?;
    cluster.wait_ready().await?;
    if means.encrypted {
        plaintext::write_canary(&cluster).await?;
    }
    let addresses = Addresses::new(cluster.wired_urls());
    let mut standby = match means.standby {
        true => Some(Standby::start(means, settings.seed, &cluster, addresses.clone()).await?),
        false => None,
    };
    let round = Round::begin(addresses.clone(), "", 1, settings, plan);
    // The key that `Round::last_revision` writes.
    let last_key = round.shared.wire.name(round.workload.keys_count());
    let (recorder, told) = (
        Arc::clone(&round.shared.recorder),
        round.shared.told.clone(),
    );
    let mut nemesis = Nemesis::new(cluster, means.clone(), recorder, told, addresses.clone());
    nemesis.set_delays(Delays::draw(settings.seed, &means.delays))?;
    let mut problems = Vec::new();
    let disturbed = async {
        if let Some(standby) = &mut standby {
            problems.extend(standby.disturb(settings.seed).await.err());
        }
        std::future::pending().await
    };
    let ran = tokio::select! { ran = nemesis.run(plan) => ran, never = disturbed => never };
    problems.extend(ran.err());
    let healed = Instant::now();
    problems.extend(nemesis.recovered(RECOVERY_MAX).await.err());
    let healed = (problems, healed.elapsed());
    let spans = std::mem::take(&mut nemesis.spans);
    let mut outcome = round.end(healed, settings, spans).await;
    outcome.recoveries = nemesis.recoveries.clone();
    if let Some(archive) = archive {
        let url = addresses.all().pop().unwrap_or_default();
        let problem = archive.check(&mut nemesis.cluster, &url).await.err();
        outcome
            .verdict
            .violations
            .extend(problem.map(|error| error.to_string()));
    }
    let violations = &mut outcome.verdict.violations;
    if let Some(mut standby) = standby {
        let problem = standby.take_over().await.err();
        violations.extend(problem.map(|error| format!("the standby: {error}")));
        outcome.logs = standby.logs();
    }
    outcome.logs.extend(nemesis.cluster.logs());
    violations.append(&mut nemesis.problems);
    violations.extend(crate::logs::panics(&outcome.logs));
    violations.extend(verdict::divergences(&outcome.logs, &outcome.spans));
    if means.encrypted {
        let found = plaintext::find(&mut nemesis.cluster, &last_key);
        violations.extend(found.unwrap_or_else(|error| vec![error.to_string()]));
    }
    Ok(outcome)
}

async fn outside_round(
    outside: &Outside,
    settings: &Settings,
    plan: &[Planned],
) -> Result<Outcome> {
    let first_revision = outside.enter().await? + 1;
    let addresses = outside.addresses();
    let round = Round::begin(addresses, &outside.prefix, first_revision, settings, plan);
    let (recorder, told) = (&round.shared.recorder, &round.shared.told);
    let started = Instant::now();
    let spans = outside.run(plan, recorder, told).await;
    // Also a round without faults has its length.
    tokio::time::sleep(settings.length.saturating_sub(started.elapsed())).await;
    let healed = Instant::now();
    let mut problems = Vec::new();
    problems.extend(outside.recovered(RECOVERY_MAX).await.err());
    let healed = (problems, healed.elapsed());
    let mut outcome = round.end(healed, settings, spans).await;
    if let Err(error) = outside.leave().await {
        outcome.verdict.violations.push(error.to_string());
    }
    Ok(outcome)
}

/// The kinds of `faults` that can be made on `target`.
#[must_use]
pub fn possible(target: &Target, faults: &[Fault]) -> Vec<Fault> {
    match target {
        Target::Own(means) => means.possible(faults),
        Target::Outside(_) => {
            let faults = faults.iter().copied();
            faults
                .filter(|fault| outside::FAULTS.contains(fault))
                .collect()
        }
    }
}

/// A round that goes on.
struct Round {
    workload: Workload,
    shared: Shared,
    noted: Noted,
    end: End,
    clients: JoinSet<()>,
    watches: JoinSet<Result<Vec<(String, Watched)>>>,
    caches: JoinSet<Result<Informed>>,
}

impl Round {
    /// Starts clients and watches.
    fn begin(
        addresses: Addresses,
        prefix: &str,
        first_revision: i64,
        settings: &Settings,
        plan: &[Planned],
    ) -> Self {
        let workload = Workload::draw(settings.seed, &settings.workloads);
        let recorder = Arc::new(Recorder::default());
        settings
            .live
            .begin(workload, &recorder, plan, settings.length);
        let mut shapes = vec![Shape::WHOLE; WATCHES_COUNT];
        if workload == Workload::Watch {
            shapes.extend(Shape::kinds(workload.keys_count()));
        }
        let shared = Shared {
            wire: Wire::new(prefix, Arc::clone(&recorder)),
            recorder,
            told: Told::new(shapes.len()),
            pause_max: settings.pause_max,
            stop: Arc::new(AtomicBool::new(false)),
            addresses,
        };
        let (noted, end) = (Noted::default(), End::default());
        let clients = workload.start(&shared, settings.seed, &noted);
        let mut watches = JoinSet::new();
        for (number, shape) in shapes.into_iter().enumerate() {
            let (wire, told) = (shared.wire.clone(), shared.told.clone());
            let places = (shared.addresses.clone(), wire, told, end.clone());
            watches.spawn(async move {
                let watched = watcher::run(number, shape, first_revision, places).await?;
                Ok(vec![(format!("{number}"), watched)])
            });
        }
        if workload == Workload::Watch {
            for seed in 0..2 {
                let late = late::run(shared.clone(), first_revision, settings.seed ^ seed);
                watches.spawn(async move {
                    let watched = late.await?.into_iter();
                    Ok(watched.map(|one| ("late".to_owned(), one)).collect())
                });
            }
        }
        let mut caches = JoinSet::new();
        if workload == Workload::Kubernetes {
            for number in CACHES_FROM..CACHES_FROM + CACHES_COUNT {
                let caller = Caller::new(number, shared.clone(), settings.seed);
                caches.spawn(informer::run(caller, end.clone()));
            }
        }
        Self {
            workload,
            shared,
            noted,
            end,
            clients,
            watches,
            caches,
        }
    }

    /// Stops everybody, compares the members, and judges.
    async fn end(
        mut self,
        (problems, recovery): (Vec<Error>, Duration),
        settings: &Settings,
        spans: Vec<Span>,
    ) -> Outcome {
        let mut problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
        self.shared.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.clients.join_next().await {
            problems.extend(ended.err().map(|error| format!("a client: {error}")));
        }
        let mut caller = Caller::new(CACHES_FROM - 1, self.shared.clone(), settings.seed);
        let counters = self.counters(&mut caller).await;
        let (mut hashes, mut end) = (Vec::new(), i64::MIN);
        match self.last_revision(&mut caller).await {
            Ok(revision) => {
                end = revision;
                match self.hashes(revision, &settings.target).await {
                    Ok(found) => hashes = found,
                    Err(error) => problems.push(error.to_string()),
                }
            }
            Err(error) => problems.push(error.to_string()),
        }
        // Nobody waits for what does not come.
        self.end.set(end);
        let (mut watched, mut informed) = (Vec::new(), Vec::new());
        for ended in self.watches.join_all().await {
            match ended {
                Ok(some) => watched.extend(some),
                Err(error) => problems.push(error.to_string()),
            }
        }
        for ended in self.caches.join_all().await {
            match ended {
                Ok(one) => informed.push(one),
                Err(error) => problems.push(error.to_string()),
            }
        }
        // The first one is the log.
        watched.sort_by(|(one, _), (other, _)| one.cmp(other));
        let recorder = &self.shared.recorder;
        let seen = Seen {
            workload: self.workload,
            history: recorder.take(),
            watched,
            informed,
            hashes,
            noted: self.noted,
            counters,
            spans,
            calls: recorder.calls(),
            end,
        };
        let mut verdict = verdict::judge(&seen, recorder);
        verdict.violations.splice(0..0, problems);
        settings.live.end();
        Outcome {
            workload: seen.workload,
            recoveries: Vec::new(),
            verdict,
            history: seen.history,
            calls: seen.calls,
            watched: seen.watched,
            spans: seen.spans,
            recovery,
            logs: Vec::new(),
        }
    }

    fn raised_names(&self) -> BTreeSet<String> {
        let raised = self.noted.raised.lock();
        raised.iter().map(|(name, _)| name.clone()).collect()
    }

    /// What the counters of locks are.
    async fn counters(&self, caller: &mut Caller) -> Vec<(String, [u64; 2])> {
        let names = self.raised_names();
        let mut counters = Vec::new();
        for name in names {
            let counted = wait::until("counters of locks", wait::DEADLINE, async || {
                contend::counted(caller, &name).await.ok_or("no answer")
            });
            match counted.await {
                Ok(counted) => counters.push((name, counted)),
                Err(error) => self.shared.recorder.problem(|| error.to_string()),
            }
        }
        counters
    }

    /// Writes once more and returns the revision: nothing comes after it.
    async fn last_revision(&self, caller: &mut Caller) -> Result<i64> {
        let written = wait::until("a last write", wait::DEADLINE, async || {
            let asked = Asked {
                // Another value each time: one without answer may come to be as well.
                changes: vec![(
                    self.workload.keys_count(),
                    Some(self.shared.recorder.new_value()),
                )],
                ..Asked::default()
            };
            let answer = caller.transact(asked).await;
            answer.map(|answer| answer.revision).ok_or("no answer")
        });
        written.await
    }

    /// The hash of everything up to `revision`, of each member; what each of them
    /// holds becomes part of the history.
    async fn hashes(&self, revision: i64, target: &Target) -> Result<Vec<(String, u32)>> {
        let (mut hashes, mut compacted) = (Vec::new(), Vec::new());
        for (position, url) in self.shared.addresses.all().into_iter().enumerate() {
            let shared = Shared {
                addresses: Addresses::new(vec![url.clone()]),
                ..self.shared.clone()
            };
            let client = CACHES_FROM + CACHES_COUNT + u32::try_from(position).unwrap_or_default();
            let mut caller = Caller::new(client, shared, 0);
            // Linearizable: this member has applied the last write then.
            let read = caller.read_all(self.workload.keys_count() + 1, false).await;
            read.ok_or_else(|| Error::malformed(&url, "no answer after the faults"))?;
            let hash = MaintenanceClient::new(channel(&url)?)
                .hash_kv(HashKvRequest { revision })
                .await
                .map_err(refused("HashKV"))?
                .into_inner();
            compacted.push(hash.compact_revision);
            hashes.push((url, hash.hash));
        }
        // Somebody else's compaction in between makes them say nothing.
        compacted.dedup();
        if compacted.len() > 1 && matches!(target, Target::Outside(_)) {
            hashes.clear();
        }
        Ok(hashes)
    }
}
