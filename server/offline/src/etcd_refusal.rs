//! Decides whether etcd refused a request of its log that the applier refuses in the replay.
//!
//! The log does not hold the answers. Where releases differ, a request that is dropped here may
//! have been acknowledged, so the whole replay is refused.

use std::collections::BTreeSet;

use quoin_proto::{
    etcdserverpb::{
        AlarmMember, AlarmType, TxnRequest, alarm_request::AlarmAction,
        request_op::Request as Operation,
    },
    quoinpb::command::Request,
};
use quoin_state::{
    auth::{self, Action},
    proposal::{ApplyError, Envelope},
};

/// From this release on, etcd enforces all raised alarms, and checks the range of every grant.
/// Before, it enforces only the alarm that was raised last and none after a disarm, and a newly
/// raised alarm turns its checks of permissions off.
const RELEASE_STRICT: (u32, u32) = (3, 6);
/// Before this release, all members but the proposer leave a transaction's reads out. They apply
/// its writes even if a read fails.
const RELEASE_READS_EVERYWHERE: (u32, u32) = (3, 7);

/// What decides how the source's release answered, as of the last replayed request.
pub(crate) struct Refusals {
    is_strict: bool,
    others_skip_reads: bool,
    /// The raised alarms, each with its member.
    raised: BTreeSet<(AlarmType, u64)>,
    /// The kinds that have been raised since the last moment without an alarm.
    kinds: BTreeSet<AlarmType>,
    /// The log has raised an alarm, and has not disarmed one since.
    is_unchecked: bool,
}

impl Refusals {
    /// For a database of `release` with these `alarms`. `is_alone`: etcd had one member.
    pub(crate) fn new(
        release: Option<(u32, u32)>,
        is_alone: bool,
        alarms: impl IntoIterator<Item = AlarmMember>,
    ) -> Self {
        let raised = BTreeSet::from_iter(alarms.into_iter().map(|it| (it.alarm(), it.member_id)));
        Self {
            is_strict: release >= Some(RELEASE_STRICT),
            others_skip_reads: !is_alone && release < Some(RELEASE_READS_EVERYWHERE),
            kinds: raised.iter().map(|it| it.0).collect(),
            raised,
            is_unchecked: false,
        }
    }

    /// Notes a command that the applier has accepted.
    pub(crate) fn note(&mut self, command: &Envelope) {
        let Some(Request::Alarm(request)) = &command.request else {
            return;
        };
        let (kind, member_id) = (request.alarm(), request.member_id);
        let was_raised = self.has(kind);
        match request.action() {
            AlarmAction::Activate => self.raised.insert((kind, member_id)),
            AlarmAction::Deactivate => self.raised.remove(&(kind, member_id)),
            AlarmAction::Get => return,
        };
        if self.has(kind) != was_raised {
            self.is_unchecked = !was_raised;
            self.kinds.insert(kind);
        }
        if self.raised.is_empty() {
            self.kinds.clear();
        }
    }

    fn has(&self, kind: AlarmType) -> bool {
        self.raised.iter().any(|it| it.0 == kind)
    }

    /// Whether etcd is sure to have refused `command` too.
    pub(crate) fn is_shared(&self, command: &Envelope, error: &ApplyError) -> bool {
        match (error, &command.request) {
            (ApplyError::Auth(auth::Error::Limit { .. }) | ApplyError::Unknown, _) => false,
            (ApplyError::Auth(auth::Error::PermissionDenied), Some(Request::Txn(txn)))
                if has_newer_checks(txn) =>
            {
                false
            }
            (
                ApplyError::Compacted
                | ApplyError::FutureRevision
                | ApplyError::Auth(auth::Error::PermissionDenied),
                Some(Request::Txn(txn)),
            ) if self.others_skip_reads && reads_and_writes(txn) => false,
            _ if self.is_strict => true,
            // 3.4 does not charge nested puts to its quota.
            (ApplyError::NoSpace, Some(Request::Txn(txn))) if is_nested(txn) => false,
            (ApplyError::NoSpace | ApplyError::Corrupt, _) => self.kinds.len() < 2,
            (ApplyError::Auth(auth::Error::InvalidManagement), _) if is_grant(command) => false,
            (ApplyError::Auth(_), _) => !self.is_unchecked,
            _ => true,
        }
    }
}

fn is_grant(command: &Envelope) -> bool {
    matches!(command.action(), Some(Action::RoleGrantPermission(_)))
}

fn operations(txn: &TxnRequest) -> impl Iterator<Item = &Operation> {
    let both = txn.success.iter().chain(&txn.failure);
    both.filter_map(|it| it.request.as_ref())
}

fn is_nested(txn: &TxnRequest) -> bool {
    operations(txn).any(|it| matches!(it, Operation::RequestTxn(_)))
}

fn reads_and_writes(txn: &TxnRequest) -> bool {
    let is_read = |it: &Operation| matches!(it, Operation::RequestRange(_));
    operations(txn).any(is_read) && !operations(txn).all(is_read)
}

/// Whether members of `release` apply `txn` differently if a revision that it reads is gone.
pub(crate) fn may_split(release: Option<(u32, u32)>, txn: &TxnRequest) -> bool {
    let is_past = |it: &Operation| matches!(it, Operation::RequestRange(it) if it.revision > 0);
    release < Some(RELEASE_READS_EVERYWHERE)
        && reads_and_writes(txn)
        && operations(txn).any(is_past)
}

/// Whether the transaction needs a permission that older releases of etcd did not check.
fn has_newer_checks(txn: &TxnRequest) -> bool {
    operations(txn).any(|operation| match operation {
        Operation::RequestPut(put) => put.prev_kv || put.lease != 0,
        Operation::RequestTxn(_) => true,
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use quoin_proto::etcdserverpb::{AlarmRequest, PutRequest, RangeRequest, RequestOp};

    use super::{
        AlarmAction::{Activate, Deactivate},
        AlarmType::{Corrupt, Nospace},
        *,
    };

    const LAX: Option<(u32, u32)> = Some((3, 5));
    const STRICT: Option<(u32, u32)> = Some((3, 7));
    const DENIED: ApplyError = ApplyError::Auth(auth::Error::PermissionDenied);

    fn txn(prev_kv: bool) -> Envelope {
        let put = PutRequest {
            prev_kv,
            ..PutRequest::default()
        };
        let request = Some(Operation::RequestPut(put));
        let txn = TxnRequest {
            success: vec![RequestOp { request }],
            ..TxnRequest::default()
        };
        Envelope::client(None, Request::Txn(txn))
    }

    fn alarm(action: AlarmAction, alarm: AlarmType) -> Envelope {
        Envelope::internal(Request::Alarm(AlarmRequest {
            action: action.into(),
            member_id: 1,
            alarm: alarm.into(),
        }))
    }

    #[test]
    fn a_refusal_counts_only_if_every_patch_release_shares_it() {
        let refusals = Refusals::new(STRICT, false, []);
        assert!(refusals.is_shared(&txn(false), &DENIED));
        assert!(!refusals.is_shared(&txn(true), &DENIED));
        let limit = auth::Error::Limit { what: "", max: 1 };
        assert!(!refusals.is_shared(&txn(false), &limit.into()));
    }

    #[test]
    fn a_transaction_that_failed_here_may_have_been_applied_elsewhere() {
        let with = |operation| {
            let operations = [Operation::RequestPut(PutRequest::default()), operation];
            let success = operations.map(|it| RequestOp { request: Some(it) }).into();
            let txn = TxnRequest {
                success,
                ..TxnRequest::default()
            };
            Envelope::client(None, Request::Txn(txn))
        };
        let reading = with(Operation::RequestRange(Default::default()));
        let is_shared = |release, is_alone, command: &Envelope, error| {
            Refusals::new(release, is_alone, []).is_shared(command, &error)
        };
        assert!(!is_shared(
            Some((3, 6)),
            false,
            &reading,
            ApplyError::Compacted
        ));
        assert!(is_shared(
            Some((3, 6)),
            true,
            &reading,
            ApplyError::Compacted
        ));
        assert!(is_shared(STRICT, false, &reading, ApplyError::Compacted));
        assert!(is_shared(LAX, false, &reading, ApplyError::NoSpace));
        let splits = |release, revision| {
            let range = RangeRequest {
                revision,
                ..RangeRequest::default()
            };
            let command = with(Operation::RequestRange(range));
            matches!(&command.request, Some(Request::Txn(txn)) if may_split(release, txn))
        };
        assert!(splits(LAX, 2) && !splits(LAX, 0) && !splits(STRICT, 2));
        let nested = with(Operation::RequestTxn(Default::default()));
        assert!(!is_shared(LAX, true, &nested, ApplyError::NoSpace));
    }

    #[test]
    fn older_releases_may_have_lost_track_of_an_alarm_or_skipped_a_check() {
        let grant = Envelope::auth(None, Action::RoleGrantPermission(Default::default()));
        for (release, is_strict) in [(None, false), (LAX, false), (STRICT, true)] {
            let stored = AlarmMember {
                member_id: 1,
                alarm: Nospace.into(),
            };
            let mut refusals = Refusals::new(release, false, [stored]);
            let invalid = auth::Error::InvalidManagement.into();
            assert_eq!(refusals.is_shared(&grant, &invalid), is_strict);
            for (action, kind, is_checked, is_enforced) in [
                (Activate, Nospace, true, true),
                (Activate, Corrupt, false, false),
                (Deactivate, Corrupt, true, false),
                (Deactivate, Nospace, true, true),
                (Activate, Nospace, false, true),
            ] {
                refusals.note(&alarm(action, kind));
                let shared = [DENIED, ApplyError::NoSpace];
                let shared = shared.map(|it| refusals.is_shared(&txn(false), &it));
                assert_eq!(shared, [is_checked, is_enforced].map(|it| it || is_strict));
            }
        }
    }
}
