//! What can be done to a cluster.

use std::{fmt, ops::Range, str::FromStr, time::Duration};

/// What a kind of fault is about, and where it is carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    /// Processes that end, stop, start.
    Process,
    /// What members, and clients, hear of each other.
    Network,
    /// What a disk does.
    Disk,
    /// What time it is.
    Clock,
    /// Who is a member.
    Membership,
    /// Work that a cluster has to do beside serving.
    Maintenance,
    /// More of everything than there should be.
    Overload,
    /// Bits that are not what they were.
    Rot,
}

/// The enum and its table in one place.
macro_rules! faults {
    ($($variant:ident $name:literal $group:ident $words:literal;)*) => {
        /// One kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault {
            $(#[doc = $words] $variant,)*
        }

        impl Fault {
            /// All kinds.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$variant),*];

            /// Its name on the command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// What it is about.
            #[must_use]
            pub fn group(self) -> Group {
                match self { $(Self::$variant => Group::$group,)* }
            }

            /// What it does, in a few words.
            #[must_use]
            pub fn describe(self) -> &'static str {
                match self { $(Self::$variant => $words,)* }
            }
        }
    };
}

faults! {
    Kill "kill" Process "SIGKILL of one member, started again later";
    KillLeader "kill-leader" Process "SIGKILL of the leader";
    KillAll "kill-all" Process "SIGKILL of all members at once";
    KillStarting "kill-starting" Process "SIGKILL of one member again and again while it starts";
    KillSending "kill-sending" Process "SIGKILL of who sends a snapshot, or of who receives it";
    Failpoint "failpoint" Process "kill, error or delay at a failpoint of one member";
    Terminate "terminate" Process "SIGTERM of one member, started again later";
    Rolling "rolling" Process "all members restarted, one after the other";
    RollingBuilds "rolling-builds" Process "the same, each with the other one of two builds";
    Pause "pause" Process "SIGSTOP of one member for a while";
    PauseLeader "pause-leader" Process "SIGSTOP of the leader for a while";
    Isolate "isolate" Network "one member cut off from its peers, not from its clients";
    IsolateLeader "isolate-leader" Network "the leader cut off from its peers";
    Bridge "bridge" Network "one link cut, the third member sees both ends";
    Deaf "deaf" Network "one member hears no peer, all hear it";
    Mute "mute" Network "no peer hears one member, it hears all";
    OneWayDial "one-way-dial" Network "one member cannot dial its peers, or cannot be dialled";
    Halves "halves" Network "a minority and a majority that do not hear each other";
    Ring "ring" Network "every member hears its two neighbours only";
    Flap "flap" Network "one member cut off and joined again many times";
    Loss "loss" Network "packets between members lost and sent again";
    Delay "delay" Network "packets between members late, some more than others";
    Throttle "throttle" Network "few bytes a second between members";
    CutFrames "cut-frames" Network "connections between members end in the middle of a frame";
    FlipBytes "flip-bytes" Network "bits flipped between members";
    Discard "discard" Network "frames or bytes between members lost on open connections";
    CutClients "cut-clients" Network "clients do not reach one member, its peers do";
    LoseAnswers "lose-answers" Network "requests go through, answers and connections are lost";
    SlowSync "slow-sync" Disk "syncs of one member take up to half a second";
    AllDisksSlow "all-disks-slow" Disk "syncs of all members take 0.6 s";
    HungSync "hung-sync" Disk "syncs of one member do not return";
    SyncErrorOnce "sync-error-once" Disk "a sync of one member fails with EIO";
    SyncError "sync-error" Disk "all syncs of one member fail with EIO";
    DiskFull "disk-full" Disk "one member's disk is full, and free again later";
    KillWriting "kill-writing" Disk "one member killed right behind a write or a sync";
    ClockOffset "clock-offset" Clock "one member's wall clock off by seconds, or by weeks";
    ClockJumps "clock-jumps" Clock "one member's wall clock jumps forth and back";
    MoveLeader "move-leader" Maintenance "leadership moved by call";
    Compact "compact" Maintenance "compaction of everything that watches were told";
    CompactStorm "compact-storm" Maintenance "such a compaction every 100 ms";
    Defragment "defragment" Maintenance "defragmentation of every member";
    BackupStorm "backup-storm" Maintenance "backups, one after the other, some read slowly";
    SnapshotStorm "snapshot-storm" Maintenance "one member kept behind until it needs snapshots";
    Replace "replace" Membership "one member removed, another one added";
    RemoveLeader "remove-leader" Membership "the leader removed, another member added";
    Learner "learner" Membership "a learner added, promoted, and removed";
    LateLearner "late-learner" Membership "the same, with the learner far behind on a narrow line";
    Flood "flood" Overload "ten times the clients, without pauses";
    BigRanges "big-ranges" Overload "ranges of megabytes, many at once";
    SlowReaders "slow-readers" Overload "watches and range streams that nobody reads";
    LeaseStorm "lease-storm" Overload "leases of a second, as many as can be had";
    RotLog "rot-log" Rot "a bit of a stopped member's log flipped";
    RotStore "rot-store" Rot "bits of a stopped member's store flipped";
}

impl Fault {
    /// Shortest and longest time that it lasts: from less than an election to more
    /// than two; longer where it takes time to do something.
    #[must_use]
    pub fn lasts(self) -> Range<Duration> {
        let millis = |from, to| Duration::from_millis(from)..Duration::from_millis(to);
        match self.group() {
            Group::Overload | Group::Membership => millis(2000, 5000),
            // Shorter than the silence after which members close a connection anyway.
            _ if self == Self::Discard => millis(200, 1500),
            _ if matches!(self, Self::DiskFull | Self::AllDisksSlow | Self::OneWayDial) => {
                millis(3000, 7000)
            }
            // A quarter of it is longer than two elections: until then a leader keeps
            // what a member lacks.
            _ if matches!(self, Self::SnapshotStorm | Self::KillSending) => millis(10_000, 14_000),
            _ if self.steps_count() > 0 => millis(1500, 5000),
            _ => millis(200, 3500),
        }
    }

    /// A word that the proof of its effect has, if not any proof is one.
    #[must_use]
    pub fn essential(self) -> Option<&'static str> {
        match self {
            Self::KillSending => Some("killed"),
            Self::SnapshotStorm | Self::LateLearner => Some("snapshots"),
            Self::Learner => Some("promoted"),
            Self::SyncErrorOnce | Self::SyncError => Some("Input/output error"),
            Self::DiskFull => Some("make room on this volume"),
            _ => None,
        }
    }

    /// Whether a member that it meets may end, or has to.
    #[must_use]
    pub fn may_end(self) -> bool {
        matches!(
            self,
            Self::SyncErrorOnce
                | Self::SyncError
                | Self::DiskFull
                | Self::KillWriting
                | Self::Failpoint
        )
    }

    /// Things that are still to be done between its begin and its end.
    #[must_use]
    pub fn steps_count(self) -> u32 {
        match self {
            Self::Flap | Self::ClockJumps => 7,
            Self::KillStarting => 4,
            Self::KillSending | Self::SnapshotStorm => 3,
            Self::LateLearner => 2,
            Self::Rolling | Self::RollingBuilds => 4,
            Self::Learner => 1,
            _ => 0,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|fault| fault.name() == name);
        found.ok_or_else(|| format!("no fault is called {name:?}; see `faults list`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_lead_back() {
        for fault in Fault::ALL {
            assert_eq!(fault.name().parse(), Ok(fault));
            assert!(!fault.lasts().is_empty());
        }
        assert!("earthquake".parse::<Fault>().is_err());
    }
}
