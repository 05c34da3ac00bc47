//! The samples of a member's page of metrics.

/// Room for the next segment of the log and a checkpoint.
const AVAILABLE_BYTES_MIN: f64 = (128 << 20) as f64;
/// With less free space, the quota may count the files' size (docs/storage.md).
pub(crate) const AMPLE_BYTES: i64 = (512 + 272) << 20;
const BACKEND_STEP_SECONDS_MAX: f64 = 30.0;
/// etcdctl's default timeout for a command.
const COMMIT_WAIT_SECONDS_MAX: f64 = 5.0;

/// A page in Prometheus' text format, whose samples have no timestamps.
#[derive(Debug, Default)]
pub(crate) struct Metrics(pub(crate) String);

impl Metrics {
    /// The few samples that come with a member's status, as `name=value` between spaces.
    pub(crate) fn of_status(pairs: &str) -> Self {
        Self(pairs.replace(' ', "\n").replace('=', " "))
    }

    /// The samples of the family `name`: the text between their braces, and their values.
    pub(crate) fn samples(&self, name: &str) -> impl Iterator<Item = (&str, f64)> {
        self.0.lines().filter_map(move |line| {
            let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
            let labels = match labels {
                "" => "",
                _ => labels.strip_prefix('{')?.strip_suffix('}')?,
            };
            Some((labels, value.parse().ok()?))
        })
    }

    pub(crate) fn value(&self, name: &str) -> Option<f64> {
        self.samples(name).next().map(|(_, value)| value)
    }

    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.samples(name).any(|(_, value)| value > 0.0)
    }

    /// `None` for etcd, for earlier releases, and if the volume does not tell.
    pub(crate) fn has_room(&self) -> Option<bool> {
        let bytes = self.value("quoin_volume_available_bytes")?;
        (!bytes.is_nan()).then_some(bytes >= AVAILABLE_BYTES_MIN)
    }

    pub(crate) fn has_stalled_backend(&self) -> bool {
        self.value("quoin_backend_step_seconds") > Some(BACKEND_STEP_SECONDS_MAX)
    }

    /// Whether a write has waited so long for the leader's quorum that its client has given up.
    pub(crate) fn has_stalled_commit(&self) -> bool {
        self.value("quoin_raft_commit_wait_seconds") > Some(COMMIT_WAIT_SECONDS_MAX)
    }

    pub(crate) fn member_id(&self) -> Option<u64> {
        let (labels, _) = self.samples("etcd_server_id").next()?;
        u64::from_str_radix(labels.split('"').nth(1)?, 16).ok()
    }
}
