//! The lines of the audit log: which calls get one, and what it says (docs/audit.md).
//!
//! Fields are picked one by one from the decoded request, so a value, password or token cannot
//! get in, and an odd encoding cannot show the log another key than the handler.

mod arguments;
mod fields;
mod keys;

use std::{sync::Arc, time::SystemTime};

use bytes::Bytes;
use quoin_base::{connection::ConnectionInfo, telemetry::logs};
use quoin_proto::quoinapipb::RevertRequest;
use quoin_state::{
    auth::{self, Identity},
    proposal::nesting::{self, DeepTxn},
};
use tonic::{Code, Status};

use self::fields::Fields;
use super::{sinks::Observed, subject::Subject};
use crate::service::{Call, grpc::unary, methods::Method, notes::Effect, status};

/// Parts of the largest transaction that is decoded again for its line, on the call's thread.
/// With the default `--max-txn-ops`, two levels of nesting have fewer.
const TXN_PARTS_MAX: usize = 32 << 10;

/// What a line says of the request.
#[derive(Debug, Default)]
pub(super) struct Line {
    /// The call is a write or administrative, and gets its line whatever its outcome.
    is_always: bool,
    fields: Fields,
    /// `keys` lacks some of the request's writes.
    lacks_writes: bool,
    /// The message of such a transaction. Its keys are chosen again once its effect is known.
    txn: Option<Bytes>,
}

impl Line {
    pub(super) fn of(member: Observed<'_>, method: &Method, subject: Subject<'_>) -> Self {
        let mut line = Self {
            is_always: !method.only_reads,
            ..Self::default()
        };
        match subject {
            Subject::Lease(0) => {}
            Subject::Lease(id) => line.fields.set_id("lease", id),
            Subject::Grant(grant) => {
                if grant.id != 0 {
                    line.fields.set_id("lease", grant.id);
                }
                line.fields.set("ttl", grant.ttl);
            }
            Subject::Encoded(message) => {
                let name = method.path.rsplit('/').next().unwrap_or_default();
                let _ = arguments::add(&mut line, member, name, message);
            }
            Subject::Revert(revert) => {
                line.add_keys(subject);
                line.add_revert(revert);
            }
            _ => line.add_keys(subject),
        }
        line
    }

    /// Keeps the message of the line's transaction, if the line may need it.
    pub(super) fn keep_txn(&mut self, framed: Bytes) {
        let parts_count = || nesting::parts_count(&framed[unary::PREFIX_BYTES..]);
        self.txn = (self.lacks_writes && parts_count() <= TXN_PARTS_MAX).then_some(framed);
    }

    fn add_keys(&mut self, subject: Subject<'_>) {
        self.is_always = !subject.for_each_key(&mut |used| !used.is_write);
        let is_cut = keys::set_first(&mut self.fields, subject, self.is_always);
        self.lacks_writes = is_cut && self.is_always;
    }

    fn add_revert(&mut self, revert: &RevertRequest) {
        let fields = &mut self.fields;
        fields.set(
            "to_revision",
            Some(revert.to_revision).filter(|it| *it != 0),
        );
        fields.set("seen_revision", revert.seen_revision);
        let given_count = revert.pairs.len() + revert.deletions.len();
        fields.set("given_keys", Some(given_count).filter(|it| *it != 0));
        fields.set_flag("without_lost_leases", revert.without_lost_leases);
    }
}

/// Writes the line of a call that has ended with `result`, if it gets one.
pub(super) fn write(
    member: Observed<'_>,
    call: &Call,
    path: &str,
    mut line: Line,
    result: &Result<(), Status>,
    effect: Effect,
) {
    let Some(log) = &member.observers.audit else {
        return;
    };
    if !line.is_always && result.is_ok() {
        return;
    }
    // The router records no identity for a call that it refuses.
    let identity = (call.identity.clone()).or_else(|| call.named_user(member.auth).ok().flatten());
    let outcome = match result {
        Ok(()) => "ok",
        Err(error) => outcome_of(member, identity.as_ref(), error),
    };
    if !line.is_always && outcome != "refused" {
        return;
    }
    if let ("ok" | "unknown", Some(framed)) = (outcome, line.txn)
        && let Ok(DeepTxn(txn)) = unary::decode(framed)
    {
        keys::set_changed(&mut line.fields, &txn, &effect.steps);
    }
    let mut fields = Fields::default();
    fields.set("time", logs::utc(SystemTime::now()));
    fields.set_id("member", member.member_id);
    fields.set("method", path);
    if let Some(identity) = identity {
        fields.set_text("user", &*identity.user);
    }
    if let Some(name) = call.caller().common_name {
        fields.set_text("certificate", name);
    }
    fields.set("address", call.remote().map(|remote| remote.to_string()));
    fields.set("outcome", outcome);
    if let Err(error) = result {
        fields.set_text("error", error.message());
    }
    fields.set("revision", effect.revision);
    fields.set("succeeded", effect.succeeded);
    fields.set("deleted", Some(effect.deleted).filter(|count| *count > 0));
    if let Some(id) = effect.lease {
        fields.set_id("lease", id);
    }
    fields.extend(line.fields);
    log.write(fields.into_line().as_bytes());
}

fn outcome_of(member: Observed<'_>, identity: Option<&Identity>, error: &Status) -> &'static str {
    use auth::Error::{InvalidToken, PermissionDenied, UserNotFound};
    // By text, because the Lock and Election services give every error the code `Unknown`.
    let is = |refusal| status::auth(&refusal).message() == error.message();
    // The same error tells an administrator that the user to be changed does not exist.
    let is_gone = |it: &Identity| member.auth.check_root(Some(it)) == Err(UserNotFound);
    if status::is_auth_refusal(error)
        || is(InvalidToken)
        || is(PermissionDenied)
        || (is(UserNotFound) && identity.is_some_and(is_gone))
    {
        return "refused";
    }
    match error.code() {
        Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable => "unknown",
        // The write that crosses the quota is applied and gets this error too.
        _ if error.message() == status::no_space().message() => "unknown",
        _ => "failed",
    }
}

/// Writes the line of a refusal inside a stream, which the router does not see.
pub(crate) fn write_refusal(
    member: Observed<'_>,
    call: &Call,
    path: &str,
    subject: Subject<'_>,
    refusal: &Status,
) {
    if member.observers.audit.is_some() {
        let mut line = Line::default();
        match subject {
            Subject::Lease(id) => line.fields.set_id("lease", id),
            _ => line.add_keys(subject),
        }
        write(
            member,
            call,
            path,
            line,
            &Err(refusal.clone()),
            Effect::default(),
        );
    }
}

/// Writes the line of a call that the gateway refuses for its certificate.
pub(crate) fn write_certificate_refusal(
    member: Observed<'_>,
    path: &str,
    connection: Arc<ConnectionInfo>,
    text: &str,
) {
    let call = Call {
        connection: Some(connection),
        ..Call::default()
    };
    let refusal = Err(Status::unauthenticated(text));
    write(
        member,
        &call,
        path,
        Line::default(),
        &refusal,
        Effect::default(),
    );
}
