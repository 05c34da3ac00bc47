//! The planted bugs, by module. Most are bugs that etcd or others had.

use super::{Listed, plant};

/// Every planted bug.
pub const PLANTS: &[Listed] = &[
    plant(
        "wal-acknowledge-before-sync",
        "a frame counts as durable without its sync",
    ),
    plant(
        "wal-vote-not-written",
        "a vote is acknowledged and not written",
    ),
    plant(
        "wal-checksum-not-checked",
        "frames are taken as they are read, whatever their checksum",
    ),
    plant(
        "raft-forward-repeated",
        "a follower whose question to the leader was lost proposes once more",
    ),
    plant(
        "raft-lost-frames-unnoticed",
        "requests to peers have no deadline, and pings do not show that frames were lost",
    ),
    plant(
        "raft-read-without-quorum",
        "a leader answers reads without asking whether it still leads",
    ),
    plant(
        "raft-read-behind-announced",
        "a read index covers the leader's commit index, but not what followers have committed",
    ),
    plant(
        "raft-announce-before-sync",
        "a leader announces entries as synced that it has only appended",
    ),
    plant(
        "raft-announce-without-quorum",
        "a leader announces its syncs to a learner, or to one of four or five voters",
    ),
    plant(
        "raft-commit-before-own-sync",
        "a follower commits what the leader has synced, without its own sync",
    ),
    plant(
        "raft-log-cut-at-start",
        "a start drops the entries behind the checkpoint",
    ),
    plant(
        "proposal-read-before-apply",
        "a linearizable read does not wait until the entry is applied here",
    ),
    plant(
        "backend-checkpoint-ahead",
        "a checkpoint names a position whose last change it leaves out",
    ),
    plant(
        "backend-export-lacks-record",
        "a snapshot leaves a record out",
    ),
    plant(
        "apply-membership-not-kept",
        "a change of the membership does not join the state",
    ),
    plant(
        "apply-revert-over-change",
        "a revert overwrites a key that changed after its caller had looked",
    ),
    plant(
        "apply-expiry-of-old-leader",
        "a lease is revoked on the word of a leader that was deposed",
    ),
    plant(
        "lease-restarted-short",
        "a new leader gives leases a second instead of their time",
    ),
    plant(
        "mvcc-compared-before-entry",
        "conditions see the state before the entry, not what it did before them",
    ),
    plant(
        "mvcc-revision-counted-twice",
        "a request that changed something takes two revisions",
    ),
    plant(
        "mvcc-deletion-lost-at-edge",
        "a compaction forgets the deletion at its own revision",
    ),
    plant(
        "watch-previous-too-old",
        "a watch is told a previous pair from one revision too early",
    ),
    plant(
        "watch-event-lost-at-hand-over",
        "a watcher that catches up goes live one revision too early",
    ),
    plant(
        "watch-event-twice-at-resume",
        "a watch begins one revision before the one that was asked for",
    ),
    plant(
        "watch-progress-ahead",
        "progress is told before the events that it speaks of",
    ),
    plant(
        "auth-watch-checked-once",
        "a watcher keeps getting events after its permission was revoked",
    ),
    plant(
        "auth-read-unchecked",
        "a read needs a user, but no permission",
    ),
    plant(
        "raft-fork-unnoticed",
        "a member follows a leader whose volume was rolled back",
    ),
    plant(
        "raft-empty-member-votes",
        "a founder that has lost its volume votes under its old id",
    ),
    plant(
        "raft-clone-unnoticed",
        "a cloned machine passes for its member",
    ),
    plant(
        "enrol-deletes-without-proof",
        "a member that has joined again deletes old data that the cluster lacks",
    ),
    plant(
        "repair-renames-first",
        "a damaged member sets its files aside before the cluster has replaced it",
    ),
    plant(
        "enrol-ignores-callers",
        "an empty member founds a cluster while a live one dials it",
    ),
    plant(
        "archive-hold-ignored",
        "compaction removes records that the archive still needs",
    ),
    plant(
        "archive-tables-not-resent",
        "a leader whose journal is too short archives no leases and users",
    ),
    plant(
        "archive-expires-by-listing",
        "expiry takes the first base after an empty listing for an old one",
    ),
    plant(
        "archive-epochs-ignored",
        "a leader continues, and a restore applies, the segments of a clone",
    ),
    plant(
        "archive-owner-ignored",
        "an unattended restore takes the newest timeline, also a drill's",
    ),
    plant(
        "archive-descent-ignored",
        "every former owner counts as production's past, also a drill",
    ),
    plant(
        "archive-time-trusts-clock",
        "a restore to a time takes the stamps of a clock that went back",
    ),
    plant(
        "archive-expires-kept-base",
        "expiry deletes the base that the retention needs",
    ),
    plant(
        "move-open-before-drain",
        "a standby opens without waiting for the fenced source's last changes",
    ),
    plant(
        "move-seed-keeps-deleted",
        "a seed behind a compaction keeps the keys that the source has deleted",
    ),
    plant(
        "move-read-without-source",
        "a follower answers a linearizable read without asking etcd for its revision",
    ),
    plant(
        "move-poll-undoes-lease",
        "a poll of etcd's leases is committed over a later grant or revocation",
    ),
    plant(
        "enrol-founds-by-majority",
        "a majority of empty members founds a cluster although another member does not answer",
    ),
];
