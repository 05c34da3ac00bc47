//! A replicated command together with its caller.
//!
//! On the wire this is a `quoinpb.Command` with more fields (docs/formats/entry.md). Releases
//! without authentication skip the caller, which is harmless while nothing is enforced.

use bytes::Bytes;
use quoin_proto::{quoinapipb::RevertRequest, quoinpb::command::Request};
use quoin_store::backend::RELEASE_LEVEL;
use quoin_store::mvcc::change_set::{Change, Position};

use crate::agreement::{Subject, Vote};
use crate::auth::{Action, AuthCommand, Caller, Identity};
use crate::cluster::ArchiveCommand;
use crate::moving::MoveCommand;

/// Most keys that one revert changes. Apply enforces this and the next, so every release must.
pub const REVERT_KEYS_MAX: usize = 100_000;
/// Most bytes of their keys and values: one entry's changes stay in memory until a checkpoint.
pub const REVERT_BYTES_MAX: usize = 32 << 20;
/// Longest encoded revert: the bytes above with the framing of each pair, well within a peer frame.
pub const REVERT_MESSAGE_BYTES_MAX: usize = REVERT_BYTES_MAX + 32 * REVERT_KEYS_MAX;
/// Longest encoded command with foreign changes: a revert's revision with each record's numbers.
pub const CHANGES_MESSAGE_BYTES_MAX: usize = REVERT_BYTES_MAX + 80 * REVERT_KEYS_MAX;

/// One command of a batch frame. It holds `request`, `level` or one of the boxed messages.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Envelope {
    #[prost(
        oneof = "Request",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16"
    )]
    /// The operation.
    pub request: Option<Request>,
    /// The client's user name; empty for an anonymous client.
    #[prost(bytes = "bytes", tag = "100")]
    user: Bytes,
    /// The auth revision at which the client was identified.
    #[prost(uint64, tag = "101")]
    auth_revision: u64,
    /// A member proposed this compaction, alarm or finalization itself. No client input sets this.
    #[prost(bool, tag = "102")]
    pub(crate) is_internal: bool,
    #[prost(message, optional, boxed, tag = "103")]
    pub(crate) auth: Option<Box<AuthCommand>>,
    #[prost(message, optional, boxed, tag = "104")]
    pub(crate) revert: Option<Box<RevertRequest>>,
    #[prost(message, optional, boxed, tag = "105")]
    pub(crate) archive: Option<Box<ArchiveCommand>>,
    #[prost(message, optional, boxed, tag = "106")]
    pub(crate) changes: Option<Box<ForeignChanges>>,
    #[prost(message, optional, boxed, tag = "107")]
    pub(crate) moving: Option<Box<MoveCommand>>,
    /// Unless 0, the command finalizes the formats of this level.
    #[prost(uint32, tag = "108")]
    pub(crate) level: u32,
    /// The digest or hash is that of an unconfirmed copy. Releases before 0.12.16 skip this.
    #[prost(bool, tag = "109")]
    pub(crate) is_copy: bool,
}

/// See [`Envelope::changes`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ForeignChanges {
    #[prost(message, repeated, tag = "1")]
    pub(crate) changes: Vec<Change>,
    #[prost(message, required, tag = "2")]
    pub(crate) after: Position,
}

impl Envelope {
    /// A command that a member proposes for itself.
    pub fn internal(request: Request) -> Self {
        Self {
            // Members have no other command in common with clients.
            is_internal: matches!(request, Request::Compaction(_) | Request::Alarm(_)),
            request: Some(request),
            ..Self::default()
        }
    }

    /// A member's digest or hash.
    pub(crate) fn vote(vote: Vote, subject: Subject) -> Self {
        Self {
            is_copy: vote.is_copy,
            ..Self::internal(vote.to_request(subject))
        }
    }

    /// A client's command.
    pub fn client(identity: Option<&Identity>, request: Request) -> Self {
        Self {
            request: Some(request),
            ..Self::of(identity)
        }
    }

    /// A client's command to the Auth service.
    pub fn auth(identity: Option<&Identity>, action: Action) -> Self {
        let action = Some(action);
        Self {
            auth: Some(Box::new(AuthCommand { action })),
            ..Self::of(identity)
        }
    }

    /// A client's revert.
    pub fn revert(identity: Option<&Identity>, request: RevertRequest) -> Self {
        Self {
            revert: Some(Box::new(request)),
            ..Self::of(identity)
        }
    }

    /// The action, if this is a command about users and roles.
    pub fn action(&self) -> Option<&Action> {
        self.auth.as_ref()?.action.as_ref()
    }

    /// The step, if this is a command of the archive.
    pub fn archive_step(&self) -> Option<&crate::cluster::ArchiveStep> {
        self.archive.as_ref()?.step.as_ref()
    }

    /// The step, if this is a command of a move.
    pub fn move_step(&self) -> Option<&crate::moving::MoveStep> {
        self.moving.as_ref()?.step.as_ref()
    }

    /// A step of the archive.
    pub fn archive(command: ArchiveCommand) -> Self {
        Self {
            archive: Some(Box::new(command)),
            ..Self::default()
        }
    }

    /// All changes of another cluster from `after` up to some position, which must be whole.
    ///
    /// `after` is the position of the previous command's last change, or an earlier one. In the
    /// first command, and after a client's write, it must have the store's revision. Apply checks
    /// no permission, and every member must have `Feature::Archive`.
    pub fn changes(after: Position, changes: Vec<Change>) -> Self {
        Self {
            changes: Some(Box::new(ForeignChanges { changes, after })),
            ..Self::default()
        }
    }

    /// A step of a move. Every member must have `Feature::Move`.
    pub fn moving(command: MoveCommand) -> Self {
        Self {
            moving: Some(Box::new(command)),
            ..Self::default()
        }
    }

    /// A client's finalization of an upgrade. Every member must have announced the level.
    pub fn finalize(identity: Option<&Identity>) -> Self {
        Self {
            level: RELEASE_LEVEL,
            ..Self::of(identity)
        }
    }

    /// The same command from a member, which needs no permission.
    pub fn finalize_new_cluster() -> Self {
        Self {
            is_internal: true,
            ..Self::finalize(None)
        }
    }

    fn of(identity: Option<&Identity>) -> Self {
        let caller = Caller::from(identity);
        Self {
            user: Bytes::copy_from_slice(caller.user),
            auth_revision: caller.revision,
            ..Self::default()
        }
    }

    /// The client that sent the command.
    pub(crate) fn caller(&self) -> Caller<'_> {
        Caller {
            user: &self.user,
            revision: self.auth_revision,
        }
    }
}
