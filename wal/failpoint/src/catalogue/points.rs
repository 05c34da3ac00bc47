//! The failpoints, by module.

use super::{Listed, fallible, point};

/// Every failpoint. What it says is about to happen when a process comes to it.
pub const POINTS: &[Listed] = &[
    // wal: append
    point(
        "wal-append-before-queue",
        "entries join the group that waits for the writer",
    ),
    point(
        "wal-vote-before-queue",
        "a vote joins the group that waits for the writer",
    ),
    point(
        "wal-truncate-before-queue",
        "entries of a deposed leader are dropped",
    ),
    point(
        "wal-purge-before-queue",
        "entries that the state holds are dropped",
    ),
    point(
        "wal-watermark-before-write",
        "the end of the synced frames is noted",
    ),
    fallible("wal-append-before-write", "a frame is written"),
    fallible("wal-append-before-sync", "a written frame is synced"),
    point(
        "wal-append-after-sync",
        "a synced frame becomes known in memory",
    ),
    point(
        "wal-group-before-complete",
        "who waits for a durable group is told",
    ),
    fallible(
        "wal-extend-before-write",
        "zeros are written ahead of a short segment's end",
    ),
    point(
        "wal-segment-before-switch",
        "the writer moves to the next segment",
    ),
    point(
        "wal-close-before-drain",
        "a log that closes writes what waits",
    ),
    // wal: segments
    fallible(
        "wal-prepare-before-create",
        "a file for a new segment is created",
    ),
    fallible(
        "wal-prepare-before-sync",
        "zeros and header of a new segment are synced",
    ),
    point("wal-prepare-before-rename", "a new segment gets its name"),
    fallible(
        "wal-spare-before-header",
        "the header of a spare segment is replaced",
    ),
    point("wal-spare-before-rename", "a spare segment gets its name"),
    fallible(
        "wal-rename-before-directory-sync",
        "the new name of a segment is made durable",
    ),
    fallible(
        "wal-recycle-before-rename",
        "a purged segment becomes a spare one",
    ),
    fallible("wal-recycle-before-remove", "a purged segment is removed"),
    // wal: recovery
    fallible(
        "wal-open-before-remove",
        "an unfinished segment file is removed at the start",
    ),
    point("wal-open-before-read", "the segments are read at the start"),
    fallible(
        "wal-open-before-sync",
        "what was found at the start is synced",
    ),
    // raft: log
    fallible(
        "raft-append-before-log",
        "entries go from consensus to the log",
    ),
    fallible(
        "raft-vote-before-save",
        "a vote goes from consensus to the log",
    ),
    point(
        "raft-vote-after-save",
        "a durable vote becomes known in memory",
    ),
    fallible("raft-commit-before-save", "the commit mark goes to the log"),
    fallible(
        "raft-truncate-before-log",
        "a truncation goes from consensus to the log",
    ),
    fallible(
        "raft-purge-before-log",
        "a purge goes from consensus to the log",
    ),
    point(
        "raft-read-before-log",
        "entries that are not in the cache are read from the log",
    ),
    point(
        "raft-agree-before-purge",
        "a log that ends before the installed state is made to begin behind it, at the start",
    ),
    fallible(
        "raft-force-before-append",
        "the membership of one survivor is appended",
    ),
    fallible(
        "raft-behind-before-purge",
        "the log of a new directory is made to begin behind its state",
    ),
    // raft: proposals and reads
    point("raft-propose-before-append", "the leader takes a proposal"),
    fallible(
        "raft-forward-before-send",
        "a follower sends a proposal to the leader",
    ),
    fallible(
        "raft-forward-before-answer",
        "the leader answers a follower whose proposal is carried out",
    ),
    fallible(
        "raft-read-index-before-quorum",
        "the leader asks a quorum on behalf of reads",
    ),
    // raft: apply
    fallible("raft-apply-before-turn", "committed entries are applied"),
    point(
        "raft-apply-after-turn",
        "applied entries become known to consensus",
    ),
    point("raft-checkpoint-before-begin", "a checkpoint is ordered"),
    fallible(
        "raft-checkpoint-after-write",
        "a durable checkpoint becomes known to consensus",
    ),
    // raft: snapshots
    fallible(
        "raft-snapshot-before-pin",
        "the leader pins a state for those that are behind",
    ),
    fallible(
        "raft-snapshot-before-begin",
        "a transfer of a snapshot begins or goes on",
    ),
    fallible(
        "raft-snapshot-before-chunk",
        "a chunk of a snapshot is sent",
    ),
    fallible("raft-snapshot-before-end", "the end of a snapshot is sent"),
    fallible(
        "raft-receive-before-stage",
        "a place for a snapshot is made",
    ),
    fallible("raft-receive-before-write", "a received chunk is written"),
    fallible(
        "raft-receive-before-finish",
        "a received snapshot is checked as a whole",
    ),
    fallible(
        "raft-snapshot-before-install",
        "a received snapshot is installed",
    ),
    point(
        "raft-snapshot-after-install",
        "an installed snapshot becomes known to consensus",
    ),
    fallible(
        "raft-repair-before-fetch",
        "a member in quarantine asks for the leader's state",
    ),
    fallible(
        "raft-repair-before-wait",
        "a member in quarantine waits for its log before it takes a state over",
    ),
    // raft: membership
    fallible(
        "raft-membership-before-submit",
        "the leader proposes a change of the membership",
    ),
    point(
        "raft-membership-after-commit",
        "who asked for a committed change of the membership is told",
    ),
    fallible(
        "raft-transfer-before-told",
        "the leader tells another member to take over",
    ),
    point(
        "raft-leave-before-stop",
        "a member that applied its own removal stops",
    ),
    // backend: checkpoints
    point(
        "backend-batch-before-publish",
        "the changes of an entry become visible",
    ),
    fallible(
        "backend-checkpoint-before-blocks",
        "records are packed into blocks",
    ),
    point(
        "backend-checkpoint-before-pages",
        "changed rows are packed into pages",
    ),
    fallible(
        "backend-checkpoint-before-flush",
        "blocks and pages are handed to the engine",
    ),
    point(
        "backend-blocks-before-read",
        "a whole block is read from the block file",
    ),
    fallible(
        "backend-blocks-before-write",
        "a block is written to the block file",
    ),
    fallible("backend-blocks-before-sync", "the block file is synced"),
    point(
        "backend-blocks-after-sync",
        "the engine commits the layouts of synced blocks",
    ),
    fallible(
        "backend-checkpoint-before-commit",
        "a checkpoint is committed, its entries are durable in the log",
    ),
    point(
        "backend-checkpoint-after-commit",
        "a committed checkpoint becomes the current one",
    ),
    point(
        "backend-checkpoint-before-publish",
        "readers get the directory of a committed checkpoint",
    ),
    fallible(
        "backend-checkpoint-before-maintain",
        "the engine cleans up behind a checkpoint",
    ),
    fallible(
        "backend-collect-before-rewrite",
        "sparse blocks are packed anew",
    ),
    fallible(
        "backend-current-before-write",
        "the file that names the current state is written aside",
    ),
    fallible(
        "backend-current-before-rename",
        "the file that names the current state is replaced",
    ),
    fallible(
        "backend-current-before-sync",
        "the new name of the current state is made durable",
    ),
    // backend: engines
    fallible(
        "backend-engine-before-create",
        "an engine in a new directory is created",
    ),
    fallible(
        "backend-engine-before-open",
        "the engine of the current state is opened",
    ),
    point(
        "backend-open-before-load",
        "the current state is read at the start",
    ),
    fallible(
        "backend-open-before-remove",
        "states that are not current are removed at the start",
    ),
    // backend: moving the state
    fallible(
        "backend-recycle-before-begin",
        "a new engine is made to move the state into",
    ),
    fallible(
        "backend-recycle-before-write",
        "copied blocks are handed to the new engine",
    ),
    fallible(
        "backend-recycle-before-switch",
        "the state is about to move: all blocks are copied",
    ),
    point(
        "backend-recycle-after-switch",
        "the old engine is given up after the move",
    ),
    // backend: snapshots
    fallible(
        "backend-export-before-read",
        "a piece of the pinned state is read",
    ),
    fallible("backend-stage-before-write", "a received piece is taken"),
    fallible(
        "backend-stage-before-commit",
        "what was received so far is committed aside",
    ),
    fallible("backend-stage-before-load", "a received state is read back"),
    fallible(
        "backend-install-before-switch",
        "the received state becomes the current one",
    ),
    point(
        "backend-install-after-switch",
        "the received state, current on disk, becomes the visible one",
    ),
    // apply
    fallible("apply-before-entry", "an entry is carried out"),
    point(
        "apply-before-commit",
        "the changes of an entry are committed to the store",
    ),
    point("apply-after-commit", "a committed entry is announced"),
    point("apply-before-reply", "who waits for an entry is told"),
    point("apply-compaction-before-row", "the compact revision moves"),
    point(
        "apply-compaction-before-step",
        "a step of a compaction begins",
    ),
    point("apply-lease-before-grant", "a lease is granted"),
    point(
        "apply-lease-before-revoke",
        "a lease is revoked with its keys",
    ),
    point(
        "apply-membership-before-row",
        "a new membership joins the state",
    ),
    point(
        "apply-removal-before-row",
        "the id of a removed member joins the state",
    ),
    fallible(
        "apply-install-before-backend",
        "the received state is taken over",
    ),
    fallible(
        "apply-install-before-store",
        "the index over a received state is built",
    ),
    point(
        "apply-install-before-watch",
        "watchers are told of a received state",
    ),
    point(
        "mvcc-compaction-before-discard",
        "the backend is told which records are dead",
    ),
    point("mvcc-compaction-before-finish", "a compaction is through"),
    // member
    fallible(
        "bootstrap-identity-before-write",
        "the ids of a new member are written",
    ),
    point(
        "bootstrap-identity-after-write",
        "a new member with ids has nothing else yet",
    ),
    fallible("base-file-before-rename", "a small file is replaced"),
    fallible(
        "base-file-before-directory-sync",
        "the new name of a small file is made durable",
    ),
    fallible(
        "agreement-quarantine-before-write",
        "the note of a quarantine is written",
    ),
    fallible(
        "agreement-quarantine-before-remove",
        "the note of a quarantine is removed",
    ),
    // offline
    point(
        "offline-directory-before-stage",
        "the state of a new directory is begun",
    ),
    point(
        "offline-directory-before-log",
        "the log of a new directory is begun",
    ),
    point(
        "offline-directory-before-identity",
        "the ids of a new directory are written",
    ),
    fallible("offline-place-before-sync", "a new directory is synced"),
    point(
        "offline-place-before-rename",
        "a new directory gets its name",
    ),
    point(
        "offline-place-after-rename",
        "the new name of a directory is made durable",
    ),
    point(
        "offline-adopt-before-keep-log",
        "etcd's separate log is copied into its member directory",
    ),
    point(
        "offline-adopt-before-fence",
        "the file that keeps etcd from starting is written",
    ),
    fallible(
        "offline-adopt-before-commit",
        "etcd's member directory is renamed",
    ),
    point(
        "offline-adopt-before-copy-log",
        "the new log takes the place of etcd's deleted one",
    ),
    fallible(
        "offline-adopt-before-publish",
        "the adopted member directory gets its name",
    ),
    point(
        "offline-adopt-before-clean-up",
        "the staging directory of an adoption is removed",
    ),
    // the archive
    fallible(
        "archive-before-object",
        "a base or a segment becomes visible",
    ),
    fallible("archive-before-head", "a timeline's head is replaced"),
    point(
        "archive-before-mark",
        "the leader commits how far it has uploaded",
    ),
    point(
        "archive-expiry-before-segments",
        "the segments of expired bases are deleted",
    ),
    // conversion to encryption
    point(
        "bootstrap-encrypt-before-state",
        "a plain state with a keyring is rewritten",
    ),
    point(
        "bootstrap-encrypt-before-log",
        "the plain log behind a sealed state is rewritten",
    ),
    fallible(
        "raft-rewrite-before-complete",
        "the sealed copy of a log is marked as whole",
    ),
    fallible("raft-rewrite-before-remove", "a plain segment is deleted"),
    fallible(
        "raft-rewrite-before-move",
        "a sealed segment is moved into the log",
    ),
    point(
        "bootstrap-encrypt-before-confirm",
        "the keyring records that the conversion is done",
    ),
    point(
        "move-before-snapshot",
        "a follower downloads a snapshot of its source",
    ),
    point(
        "move-before-leases",
        "a follower commits the leases that a poll has found",
    ),
    point(
        "move-before-seed-batch",
        "a follower commits records of that snapshot",
    ),
    point("move-before-seeded", "a seeded follower begins to serve"),
    point(
        "move-before-changes",
        "a follower commits changes of its source",
    ),
    point("move-before-forward", "a member sends a write to etcd"),
    point("move-before-intent", "the phase Cutting is committed"),
    point("move-before-fence", "the source is fenced"),
    point(
        "move-before-drain",
        "the last changes of the fenced source are taken",
    ),
    point(
        "move-before-check",
        "the fence of the drained etcd is checked",
    ),
    point("move-before-open", "the phase Open is committed"),
    point(
        "move-before-retire",
        "an open cluster guards or releases its old source",
    ),
    point(
        "move-before-unfence",
        "a follower lifts its old fence from etcd",
    ),
    point(
        "move-before-promote",
        "a promotion without the source is committed",
    ),
    point(
        "move-back-before-lift",
        "the fence is lifted to write revisions back to etcd",
    ),
    point("move-back-before-revision", "a batch is replayed in etcd"),
    point(
        "move-back-before-refence",
        "an etcd without its fence is fenced again",
    ),
    point("move-back-before-hold", "the phase Returning is committed"),
    point(
        "move-back-before-return",
        "the phase Following is committed again",
    ),
    fallible(
        "move-service-status",
        "Move.Status is answered; with an error, followers take this member for an etcd",
    ),
];
