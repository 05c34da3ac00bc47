//! `--memory-limit`, and the sizes of the caches and budgets that follow from it.
//!
//! Each size is a share of the limit, up to a cap beyond which more memory buys nothing. The
//! shares add up to three quarters; the rest is for the index of keys, which grows with the
//! data, for connections, and for copies of entries on their way through Raft.

use std::{fs, num::NonZero, path::Path, time::Duration};

use super::flags::Values;
use crate::{
    budget::{Budget, Budgets},
    connection::Connections,
};

const MIB: u64 = 1 << 20;
/// Below this, the shares are smaller than one request of the default size needs.
const LIMIT_BYTES_MIN: u64 = 128 * MIB;
/// Assumed where the system does not say how much memory there is.
const UNKNOWN_LIMIT_BYTES: u64 = 4096 * MIB;

/// Bytes that an offloaded read encodes before another client's has its turn: a few milliseconds.
pub const SCAN_STEP_BYTES: usize = 2 << 20;
/// Room for 32,768 writes that wait, less than a second's worth.
const PROPOSALS_BYTES: usize = 32 << 20;

/// The sizes that follow from `--memory-limit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryConfig {
    /// The limit itself.
    pub limit_bytes: u64,
    /// Open calls and their small requests.
    pub calls_bytes: usize,
    /// What large requests have sent while they wait for `requests_bytes`.
    pub waiting_bytes: usize,
    /// Large requests, until they are answered.
    pub requests_bytes: usize,
    /// Replies that clients have not taken.
    pub replies_bytes: usize,
    /// Events that wait to be sent to watchers. The hub's caches and the frames that the
    /// transport holds are sized from it, and take up to one and a half times as much.
    pub watch_bytes: usize,
    /// Watch streams, their watchers and the keys that these name.
    pub watchers_bytes: usize,
    /// Replies that are buffered whole, for JSON or gzip.
    pub transcoding_bytes: usize,
    /// `--client-stall-timeout`: how long a client may take nothing of a reply that has begun,
    /// or send nothing of a request.
    pub stall_timeout: Duration,
}

impl MemoryConfig {
    /// The sizes under a limit.
    pub fn new(limit_bytes: u64, stall_timeout: Duration) -> Self {
        let share = |divisor: u64, cap_mib: u64| {
            let bytes = (limit_bytes / divisor).min(cap_mib * MIB);
            usize::try_from(bytes).unwrap_or(usize::MAX)
        };
        Self {
            limit_bytes,
            calls_bytes: share(16, 4096),
            waiting_bytes: share(16, 128),
            requests_bytes: share(32, 64),
            replies_bytes: share(16, 128),
            watch_bytes: share(16, 128),
            watchers_bytes: share(8, 1024),
            transcoding_bytes: share(16, 256),
            stall_timeout,
        }
    }

    /// Empty budgets of these sizes.
    pub fn budgets(&self) -> Budgets {
        let connections = Connections::default();
        let budget = |name, lanes| Budget::named(name, lanes, connections.clone());
        // Only a watcher with very long keys is a large charge.
        let long_keys = self.watchers_bytes / 8;
        let split = |bytes: usize| [bytes / 4, bytes - bytes / 4];
        // One processor is left to Raft and the connections.
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        let scans_count = (processors - 1).clamp(2, (processors / 2).clamp(4, 16));
        Budgets {
            calls: budget("calls", [self.calls_bytes, self.waiting_bytes]),
            requests: budget("requests", split(self.requests_bytes)),
            replies: budget("replies", split(self.replies_bytes)),
            watch: budget("watch", split(self.watch_bytes)),
            watchers: budget("watchers", [self.watchers_bytes - long_keys, long_keys]),
            transcoding: budget("transcoding", split(self.transcoding_bytes)),
            scans: budget("scans", [0, scans_count * SCAN_STEP_BYTES]),
            proposals: budget("proposals", [PROPOSALS_BYTES, 0]),
            connections,
        }
    }

    /// A size flag of the backend: as given, else its default or a share of the limit,
    /// whichever is less.
    pub(super) fn backend_bytes(&self, values: &Values, flag: &str, divisor: u64) -> u64 {
        match values.is_set(flag) {
            true => values.unsigned(flag),
            false => values.unsigned(flag).min(self.limit_bytes / divisor),
        }
    }
}

pub(super) fn resolve(values: &Values) -> Result<MemoryConfig, String> {
    let limit_bytes = match values.text("memory-limit") {
        "auto" => available_bytes(Path::new("/")).max(LIMIT_BYTES_MIN),
        text => parse_size(text)
            .filter(|bytes| *bytes >= LIMIT_BYTES_MIN)
            .ok_or_else(|| {
                format!(
                    "--memory-limit must be 'auto' or a size of at least 128MiB, such as 512MiB \
                     or 4GiB, not {text:?}"
                )
            })?,
    };
    let stall_timeout = values.duration("client-stall-timeout");
    if stall_timeout.is_zero() {
        return Err("--client-stall-timeout must be longer than 0, such as 30s".to_owned());
    }
    Ok(MemoryConfig::new(limit_bytes, stall_timeout))
}

/// Bytes, or a number with one of the units that Kubernetes and Go write: `512Mi`, `1.5GiB`, `2G`.
fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let unit = unit.to_ascii_uppercase();
    let (base, prefix) = match unit.strip_suffix('B').unwrap_or(&unit) {
        binary if binary.len() == 2 => (1024_f64, binary.strip_suffix('I')?),
        decimal => (1000_f64, decimal),
    };
    let power = ["", "K", "M", "G", "T"]
        .iter()
        .position(|it| *it == prefix)?;
    let bytes = number.trim().parse::<f64>().ok()? * base.powi(power as i32);
    (0.0..u64::MAX as f64)
        .contains(&bytes)
        .then_some(bytes as u64)
}

/// The least of the machine's memory and the limits of this process's cgroup and its ancestors.
/// Source: the kernel's documentation of cgroups, versions 1 and 2.
fn available_bytes(root: &Path) -> u64 {
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let memory = read(Path::new("proc/meminfo"));
    let total = memory
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"));
    let total = total.and_then(|text| text.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    let mut least = total.map_or(UNKNOWN_LIMIT_BYTES, |kib| kib.saturating_mul(1024));
    for line in read(Path::new("proc/self/cgroup")).lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (mount, file) = match fields.next() {
            Some("") => ("sys/fs/cgroup", "memory.max"),
            Some(names) if names.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => continue,
        };
        // In a container the mount may be the group itself, which is the last ancestor here.
        let group = Path::new(fields.next().unwrap_or("").trim_start_matches('/'));
        for group in group.ancestors() {
            let limit = read(&Path::new(mount).join(group).join(file));
            least = least.min(limit.trim().parse().unwrap_or(u64::MAX));
        }
    }
    least
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::load;

    #[test]
    fn sizes_are_read_as_operators_write_them() {
        for (text, bytes) in [
            ("536870912", 512 * MIB),
            ("512Mi", 512 * MIB),
            ("512 mib", 512 * MIB),
            ("1.5GiB", 1536 * MIB),
            ("2G", 2_000_000_000),
            ("300MB", 300_000_000),
        ] {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
        for text in ["", "GiB", "-1G", "1iB", "1Gx", "1e9", "nan", "99999999999T"] {
            assert_eq!(parse_size(text), None, "{text}");
        }
    }

    #[test]
    fn the_least_limit_of_machine_and_cgroups_applies() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            available_bytes(root.path())
        };
        assert_eq!(available_bytes(root.path()), UNKNOWN_LIMIT_BYTES);
        assert_eq!(write("proc/meminfo", "MemTotal:    8 kB\n"), 8192);
        write(
            "proc/self/cgroup",
            "4:cpu,memory:/outside\n0::/pod/member\n",
        );
        assert_eq!(write("sys/fs/cgroup/pod/member/memory.max", "max\n"), 8192);
        assert_eq!(write("sys/fs/cgroup/pod/memory.max", "5000\n"), 5000);
        let version_1 = "sys/fs/cgroup/memory/memory.limit_in_bytes";
        assert_eq!(write(version_1, "4000\n"), 4000);
    }

    #[test]
    fn the_limit_sizes_the_caches_unless_their_flags_do() {
        let sizes = |flags: &[&str]| {
            let flags: Vec<_> = flags.iter().map(|flag| format!("--{flag}")).collect();
            let backend = load(&flags, &[]).ok()?.config.backend;
            Some((backend.hot_bytes_max / MIB, backend.cache_bytes_max / MIB))
        };
        assert_eq!(sizes(&["memory-limit=64GiB"]), Some((128, 64)));
        assert_eq!(sizes(&["memory-limit=512MiB"]), Some((64, 32)));
        let flags = ["memory-limit=512MiB", "backend-cache-bytes=104857600"];
        assert_eq!(sizes(&flags), Some((64, 100)));
        assert_eq!(sizes(&["memory-limit=512"]), None);
    }
}
