//! A cluster with a site's delays, and the loads of its rows.
//!
//! Peers dial each member through a relay, and `slow-syncs` of `tests/interpose` starts the
//! members. Their data is in memory, so the machine's disk adds no delay of its own.

use std::{path::Path, process::Command, sync::LazyLock, thread, time::Duration};

use quoin_tests::cluster::{Cluster, Options as ClusterOptions};

use super::{
    plan::{At, Load, RATE, Row, Site},
    relay::{self, Relay},
};
use crate::{
    Error, Result, binaries,
    compare::{
        deployment::{Deployment, complete},
        sample::Sample,
        security::Security,
        system::System,
    },
    error::ensure,
    load::{self, Options, Outcome},
    workload::{
        Workload,
        keys::{Keys, Prefix},
        put::Puts,
        range::{Ranges, Rows},
        watch::{Fan, Watches},
    },
};

/// A tmpfs that Linux systems have.
const MEMORY_FOLDER: &str = "/dev/shm";

/// The variable that gives `slow-syncs` its delay.
const SYNC_MICROS: &str = "SLOW_SYNCS_MICROS";

const VALUE_BYTES: usize = 2048;
const FAR_VALUE_BYTES: usize = 1_400_000;

/// Calls that can be in flight: half a second's worth.
const CLIENTS_COUNT: usize = 250;

/// Connections to each member that a load calls.
const CONNECTIONS_COUNT: usize = 2;

/// Longer than the slowest call between regions, so that the pipeline is full.
const WARM_UP: Duration = Duration::from_millis(400);

/// How much longer background puts last than the measured load, whose set-up may be slower.
const OVERLAP: Duration = Duration::from_millis(50);

const READ_KEYS: Keys = Keys {
    prefix: Prefix::Read,
    keys_count: 100,
};

// Rows share these, because making a workload's random values takes time.
static PUTS: LazyLock<Workload> = LazyLock::new(|| puts(VALUE_BYTES));
static WATCHED_PUTS: LazyLock<Workload> = LazyLock::new(|| watches(0));
static WATCHER: LazyLock<Workload> = LazyLock::new(|| watches(1));

/// A site's delays as measured without a server.
#[derive(Clone, Copy, Debug)]
pub(super) struct Floor {
    pub(super) round_trip_millis: f64,
    pub(super) sync_millis: f64,
}

impl Floor {
    /// Fails on a system that cannot delay syncs.
    pub(super) fn measure(site: &Site) -> Result<Self> {
        ensure(Path::new(MEMORY_FOLDER).is_dir(), || {
            format!("field needs Linux, with a tmpfs at {MEMORY_FOLDER}")
        })?;
        let output = Command::new(binaries::slow_syncs()?)
            .env(SYNC_MICROS, site.sync.as_micros().to_string())
            .current_dir(MEMORY_FOLDER)
            .output()
            .map_err(Error::io("slow-syncs"))?;
        let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
        let micros = text(&output.stdout).parse::<f64>();
        let micros = micros.map_err(|_| Error::Check(text(&output.stderr)))?;
        let round_trip = relay::probe(site.round_trip).map_err(Error::io("relay"))?;
        Ok(Self {
            round_trip_millis: round_trip.as_secs_f64() * 1e3,
            sync_millis: micros / 1e3,
        })
    }

    /// One round trip, plus one sync for a replicated write.
    pub(super) fn millis(self, load: Load) -> f64 {
        match load {
            Load::Get | Load::BusyGet | Load::FarPut => self.round_trip_millis,
            Load::Put | Load::PutCost(_) | Load::Watch(_) => {
                self.round_trip_millis + self.sync_millis
            }
        }
    }
}

/// One system's running cluster.
#[derive(Debug)]
pub(super) struct Testbed {
    deployment: Deployment,
    round_trip: Duration,
    _relays: Vec<Relay>,
}

impl Testbed {
    /// Starts the members with default flags, and writes the keys that rows read.
    pub(super) async fn start(system: &System, site: &Site) -> Result<Self> {
        let options = ClusterOptions::new(site.members_count)
            .place(Path::new(MEMORY_FOLDER))
            .binary(Some(binaries::slow_syncs()?))
            .variable("SLOW_SYNCS_PROGRAM", system.binary.to_string_lossy())
            .variable(SYNC_MICROS, site.sync.as_micros().to_string());
        let mut cluster = Cluster::prepare(options)?;
        let mut relays = Vec::new();
        for position in 0..site.members_count {
            let relay = Relay::spawn(cluster.member(position)?.peer_port, site.round_trip);
            let relay = relay.map_err(Error::io("relay"))?;
            cluster.advertise_peer_port(position, relay.address.port())?;
            relays.push(relay);
        }
        cluster.start_all()?;
        cluster.wait_ready().await?;
        let deployment = Deployment::of(cluster, Security::Plain).await?;
        let options = Options::to_the_end(deployment.endpoints.clone(), CLIENTS_COUNT, 1, 1);
        let filled = load::run(&options, &Workload::fill(READ_KEYS, VALUE_BYTES))?;
        complete(&filled, READ_KEYS.keys_count)?;
        Ok(Self {
            deployment,
            round_trip: site.round_trip,
            _relays: relays,
        })
    }

    /// Measures a row. Fails if the leader has changed, because rows choose members by role.
    pub(super) async fn run(&self, row: &Row, duration: Duration, seed: u64) -> Result<Sample> {
        let outcome = self.load(row, duration, seed)?;
        let cluster = &self.deployment.cluster;
        let leader = cluster.member(cluster.wait_leader().await?)?;
        let is_same = leader.data == self.deployment.folder;
        ensure(is_same, || "the leader has changed".to_owned())?;
        Ok(Sample::new(outcome))
    }

    fn load(&self, row: &Row, duration: Duration, seed: u64) -> Result<Outcome> {
        let all = &self.deployment.endpoints;
        let open_loop = |at, rate| {
            let endpoints = match at {
                At::Leader => &all[..1],
                At::Follower => &all[1..2],
                At::All => &all[..],
            };
            let connections_count = CONNECTIONS_COUNT * endpoints.len();
            Options {
                rate: Some(rate),
                is_poisson: true,
                warm_up: WARM_UP,
                duration: Some(duration),
                pids: self.deployment.pids.clone(),
                ..Options::to_the_end(endpoints.to_vec(), CLIENTS_COUNT, connections_count, seed)
            }
        };
        let mut single = Options {
            clients_count: 1,
            rate: None,
            ..open_loop(row.at, RATE)
        };
        let gets = Workload::Range(Ranges {
            keys: READ_KEYS,
            rows: Rows::One,
            serializable: false,
            streamed: false,
        });
        match row.load {
            Load::Put => load::run(&open_loop(row.at, RATE), &PUTS),
            Load::PutCost(rate) => load::run(&open_loop(row.at, rate), &PUTS),
            Load::Get => load::run(&open_loop(row.at, RATE), &gets),
            Load::BusyGet => {
                let [readers, writers] = [row.at, At::All].map(|at| open_loop(at, RATE / 2.0));
                with_puts(&readers, &gets, writers, &PUTS)
            }
            Load::Watch(at) => with_puts(&single, &WATCHER, open_loop(at, RATE), &WATCHED_PUTS),
            Load::FarPut => {
                let relay = Relay::spawn(all[0].port(), self.round_trip);
                let relay = relay.map_err(Error::io("relay"))?;
                single.endpoints = vec![relay.address];
                // The server's flow-control windows grow during the first round trips.
                single.warm_up = self.round_trip * 10;
                single.duration = Some(duration.max(single.warm_up));
                load::run(&single, &puts(FAR_VALUE_BYTES))
            }
        }
    }
}

/// Measures `workload` while `writers` run `puts`, of which only the failures count.
fn with_puts(
    options: &Options,
    workload: &Workload,
    mut writers: Options,
    puts: &Workload,
) -> Result<Outcome> {
    writers.warm_up += OVERLAP;
    // With the same seed, both loads would send at the same moments.
    writers.seed = !writers.seed;
    thread::scope(|scope| {
        let writing = scope.spawn(|| load::run(&writers, puts));
        let mut outcome = load::run(options, workload)?;
        let panicked = |_| Error::Check("the writers' thread panicked".to_owned());
        let written = writing.join().map_err(panicked)??.recorder;
        outcome.recorder.errors_count += written.errors_count;
        outcome.recorder.first_error = outcome.recorder.first_error.or(written.first_error);
        Ok(outcome)
    })
}

fn puts(value_bytes: usize) -> Workload {
    let keys = Keys::new(Prefix::Written, 10_000);
    Workload::Put(Puts::new(keys, value_bytes, false))
}

/// The first `count` clients watch a key, and the others put it.
fn watches(count: usize) -> Workload {
    let fan = Fan {
        watchers_count: count,
        streams_count: count,
        keys_count: 1,
    };
    Workload::Watch(Watches::new(fan, VALUE_BYTES))
}
