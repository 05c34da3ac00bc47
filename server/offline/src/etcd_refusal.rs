//! Decides whether etcd refused a request of its log that the applier refuses in the replay.
//!
//! The log does not hold the answers. Where releases differ, a request that is dropped here may
//! have been acknowledged, so the whole replay is refused.

use std::collections::BTreeSet;

use quoin_proto::{
    etcdserverpb::{AlarmMember, AlarmType, TxnRequest, alarm_request::AlarmAction, request_op},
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

/// What decides how the source's release answered, as of the last replayed request.
pub(crate) struct Refusals {
    is_strict: bool,
    /// The raised alarms, each with its member.
    raised: BTreeSet<(AlarmType, u64)>,
    /// The kinds that have been raised since the last moment without an alarm.
    kinds: BTreeSet<AlarmType>,
    /// The log has raised an alarm, and has not disarmed one since.
    is_unchecked: bool,
}

impl Refusals {
    /// For a database of `release` with these `alarms`.
    pub(crate) fn new(
        release: Option<(u32, u32)>,
        alarms: impl IntoIterator<Item = AlarmMember>,
    ) -> Self {
        let raised = BTreeSet::from_iter(alarms.into_iter().map(|it| (it.alarm(), it.member_id)));
        Self {
            is_strict: release >= Some(RELEASE_STRICT),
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
            _ if self.is_strict => true,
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

/// Whether the transaction needs a permission that older releases of etcd did not check.
fn has_newer_checks(txn: &TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.any(|operation| match &operation.request {
        Some(request_op::Request::RequestPut(put)) => put.prev_kv || put.lease != 0,
        Some(request_op::Request::RequestTxn(_)) => true,
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use quoin_proto::etcdserverpb::{AlarmRequest, PutRequest, RequestOp};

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
        let request = Some(request_op::Request::RequestPut(put));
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
        let refusals = Refusals::new(STRICT, []);
        assert!(refusals.is_shared(&txn(false), &DENIED));
        assert!(!refusals.is_shared(&txn(true), &DENIED));
        let limit = auth::Error::Limit { what: "", max: 1 };
        assert!(!refusals.is_shared(&txn(false), &limit.into()));
    }

    #[test]
    fn older_releases_may_have_lost_track_of_an_alarm_or_skipped_a_check() {
        let grant = Envelope::auth(None, Action::RoleGrantPermission(Default::default()));
        for (release, is_strict) in [(None, false), (LAX, false), (STRICT, true)] {
            let stored = AlarmMember {
                member_id: 1,
                alarm: Nospace.into(),
            };
            let mut refusals = Refusals::new(release, [stored]);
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
