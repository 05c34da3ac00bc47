//! What all members of a run share, and how each is set up.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quoin_raft::{Blocking, Cipher, Member, Placement, WalConfig};
use quoin_server::backend::{self, SimulatedEngine};
use quoin_server::config::{self, ServerConfig};
use quoin_server::encryption::{KeyFile, Keyring};
use quoin_server::telemetry::metrics::Metrics;

use super::archive::SimulatedArchive;
use super::histories::Site;
use super::hosts::Hosts;
use super::link::Dialer;
use super::network::{Network, Weather};
use super::oracle::Oracle;
use super::random::Random;
use super::record::Record;
use super::{CLUSTER_ID, Plant, Settings, Situation, process};

/// What all members share.
#[derive(Clone)]
pub(super) struct Surroundings {
    pub(super) record: Record,
    pub(super) oracle: Oracle,
    pub(super) network: Network,
    pub(super) hosts: Hosts,
    pub(super) plant: Option<Plant>,
    pub(super) engine: SimulatedEngine,
    pub(super) metrics: Arc<Metrics>,
    /// Encrypts every member's log and state.
    pub(super) cipher: Option<Arc<dyn Cipher>>,
    pub(super) archive: Option<Arc<SimulatedArchive>>,
    /// In a run with accidents.
    pub(super) site: Option<Site>,
    pub(super) cluster_id: u64,
    /// Once it is set, members start with `--follow`.
    pub(super) dialer: Arc<OnceLock<Arc<Dialer>>>,
    /// The trouble with which the run begins. Some need other settings.
    pub(super) field: Option<Situation>,
    /// A member whose state's disk hangs, and until when.
    pub(super) hung_data_disk: Arc<parking_lot::Mutex<(u64, u64)>>,
    sizes: Sizes,
}

/// Bounds that are drawn for a run.
#[derive(Clone, Copy, Debug)]
struct Sizes {
    /// Entries between two checkpoints that Raft asks for, and kept below one.
    snapshot_count: u64,
    kept_entries_count: u64,
    segment_bytes: u64,
    cache_bytes_max: usize,
    checkpoint_bytes: usize,
    hot_bytes_max: usize,
    block_cache_bytes_max: usize,
    /// Milliseconds.
    checkpoint_interval: u64,
    digest_interval: u64,
    /// Milliseconds; 0 for never.
    hash_interval: u64,
}

impl Surroundings {
    pub(super) fn of_seed(
        seed: u64,
        settings: &Settings,
        record: &Record,
        oracle: &Oracle,
        random: &mut Random,
    ) -> std::io::Result<Self> {
        let weather = Weather {
            latency_max: 3,
            lost: 0,
            resend_after: 200,
        };
        let is_gathering = !seed.is_multiple_of(SCATTERED_SEEDS);
        let network = Network::new(record.clone(), random.fork(), weather, is_gathering);
        let (plant, is_alone) = (settings.plant, !oracle.ledger().is_pair);
        let mut around = Self::draw(record.clone(), oracle.clone(), network, plant, random)?;
        if seed % ENCRYPTED_SEEDS < 3 {
            around.cipher = Some(Arc::new(Keyring::new(&KeyFile::ephemeral())));
            record.count("encrypted");
        }
        let has_accident = settings
            .situation
            .is_some_and(|it| Situation::ACCIDENTS.contains(&it));
        // Outside a process that simulates, the archive's work would run on real threads.
        if (3..7).contains(&(seed % ARCHIVED_SEEDS))
            && is_alone
            && !has_accident
            && process::time().is_some()
        {
            let archive = SimulatedArchive::draw(seed, record);
            if settings.is_calm {
                archive.heal();
            }
            around.archive = Some(Arc::new(archive));
        }
        Ok(around)
    }

    fn draw(
        record: Record,
        oracle: Oracle,
        network: Network,
        plant: Option<Plant>,
        random: &mut Random,
    ) -> std::io::Result<Self> {
        let sizes = Sizes {
            snapshot_count: random.pick(&[8, 30, 100, 10_000]).unwrap_or(100),
            kept_entries_count: random.pick(&[0, 5, 50, 5000]).unwrap_or(50),
            segment_bytes: random.pick(&[8 << 10, 64 << 10]).unwrap_or(64 << 10),
            cache_bytes_max: random.pick(&[0, 2 << 10, 1 << 20]).unwrap_or(1 << 20),
            checkpoint_bytes: random.pick(&[2 << 10, 32 << 10]).unwrap_or(32 << 10),
            hot_bytes_max: random.pick(&[4 << 10, 1 << 20]).unwrap_or(1 << 20),
            block_cache_bytes_max: random.pick(&[0, 64 << 10]).unwrap_or(64 << 10),
            checkpoint_interval: random.pick(&[200, 2000, 20_000]).unwrap_or(2000),
            digest_interval: random.pick(&[500, 5000]).unwrap_or(5000),
            hash_interval: random.pick(&[0, 3000]).unwrap_or(0),
        };
        let engine = match random.chance(150) && plant.is_none() {
            true => SimulatedEngine::Redb,
            false => SimulatedEngine::Memory,
        };
        Ok(Self {
            cluster_id: CLUSTER_ID + oracle.side as u64,
            site: None,
            record,
            oracle,
            network,
            hosts: Hosts::default(),
            plant,
            engine,
            metrics: Arc::new(Metrics::new(false).map_err(std::io::Error::other)?),
            cipher: None,
            archive: None,
            dialer: Arc::default(),
            field: None,
            hung_data_disk: Arc::default(),
            sizes,
        })
    }

    pub(super) fn begin_with(&mut self, field: Option<Situation>) {
        self.field = field;
        match field {
            Some(Situation::DataDiskHangs) => self.sizes.hot_bytes_max = 4 << 10,
            Some(Situation::SmallQuota) => self.oracle.asks_to_compact(i64::MAX),
            _ => {}
        }
    }

    /// Whether logs are bounded by bytes, so that receivers of snapshots need more than that.
    /// Like the next, it follows from other draws, which keeps the faults of every seed.
    pub(super) fn keeps_few_bytes(&self) -> bool {
        self.sizes.snapshot_count <= 30 && self.sizes.segment_bytes == 8 << 10
    }

    /// Whether no small bound makes entries wait for a checkpoint, a snapshot or a read of the log.
    #[cfg(test)]
    pub(super) fn is_roomy(&self) -> bool {
        let sizes = self.sizes;
        sizes.snapshot_count > 100 && sizes.hot_bytes_max.min(sizes.cache_bytes_max) >= 1 << 20
    }

    /// How long the install of a snapshot takes; in some runs longer than an election.
    pub(super) fn install_duration(&self) -> Duration {
        let is_slow = self.sizes.block_cache_bytes_max == 0;
        Duration::from_secs(if is_slow { 4 } else { 0 })
    }

    /// How Raft of a member runs.
    pub(super) fn raft_config(
        &self,
        id: u64,
        founders: Vec<Member>,
        delay: Arc<dyn Fn() -> Duration + Send + Sync>,
    ) -> quoin_raft::Config {
        let mut wal = WalConfig::new(PathBuf::from("/wal"));
        wal.segment_bytes = self.sizes.segment_bytes;
        wal.cipher = self.cipher.clone();
        let mut config = quoin_raft::Config::new(id, self.cluster_id, founders, wal);
        config.snapshot_count = self.sizes.snapshot_count;
        config.kept_entries_count = self.sizes.kept_entries_count;
        if self.keeps_few_bytes() {
            config.kept_bytes_max = 2 << 10;
        }
        config.cache_bytes_max = self.sizes.cache_bytes_max;
        if self.field == Some(Situation::Priorities) {
            config.leader_priority = ((id + 2) % 3) as u8;
        }
        config.placement = Placement::CallersRuntime;
        config.blocking = Blocking::InPlace(delay);
        config
    }

    /// The flags of a member, understood.
    pub(super) fn server_config(&self, id: u64, more: Vec<String>) -> Result<ServerConfig, String> {
        let mut flags = vec![
            format!("--name=m{id}"),
            format!("--data-dir={DATA_DIRECTORY}/m{id}"),
            format!("--state-digest-interval={}ms", self.sizes.digest_interval),
            "--compaction-batch-limit=5".to_owned(),
            "--bcrypt-cost=4".to_owned(),
        ];
        if self.sizes.hash_interval > 0 {
            flags.push(format!(
                "--corrupt-check-time={}ms",
                self.sizes.hash_interval
            ));
        }
        flags.extend(self.archive.iter().flat_map(|it| it.flags.clone()));
        flags.extend(self.site.iter().flat_map(Site::flags));
        if self.field == Some(Situation::SmallQuota) {
            // An empty store has 16 KiB.
            flags.extend(["--manage-space", "--quota-backend-bytes=28000"].map(String::from));
        }
        flags.extend(more);
        match config::load(&flags, &[]) {
            Ok(mut loaded) => {
                if self.archive.is_some() {
                    // A lone member at another URL may be a copy, and keeps the longer retention.
                    let url = config::Url::parse(&format!("http://{}", Network::address(id)));
                    loaded.config.advertise_peer_urls = vec![url.map_err(|it| it.to_string())?];
                }
                Ok(loaded.config)
            }
            Err(error) => Err(format!("{error:?}")),
        }
    }

    /// Bounds of a member's backend.
    pub(super) fn limits(&self) -> impl FnOnce(&mut backend::Config) + Send + 'static {
        let (sizes, cipher) = (self.sizes, self.cipher.clone());
        move |config| {
            config.cipher = cipher;
            config.checkpoint_bytes = sizes.checkpoint_bytes;
            config.hot_bytes_max = sizes.hot_bytes_max;
            config.block_cache_bytes_max = sizes.block_cache_bytes_max;
            config.checkpoint_interval = Duration::from_millis(sizes.checkpoint_interval);
            config.engine_cache_bytes_max = 1 << 20;
        }
    }
}

/// In one seed of so many the parts of a frame travel each by itself.
const SCATTERED_SEEDS: u64 = 4;
/// In the first three of so many seeds the members encrypt their logs and states.
const ENCRYPTED_SEEDS: u64 = 7;
/// Four of so many seeds have an archive.
const ARCHIVED_SEEDS: u64 = 11;
/// Nothing is ever there.
const DATA_DIRECTORY: &str = "/simulated";
