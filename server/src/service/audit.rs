//! The lines of the audit log: which calls get one, and what it says (docs/audit.md).
//!
//! Fields are picked one by one from the decoded request, so a value, password or token cannot
//! get in, and an odd encoding cannot show the log another key than the handler.

use std::time::SystemTime;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::Message;
use quoin_proto::{
    etcdserverpb::{self as pb, alarm_request::AlarmAction},
    raw::response_op::Response,
};
use serde_json::{Map, Value, json};
use tonic::{Code, Status};

use super::{Call, Context, methods::Method, status, subject::Subject};
use crate::{proposal::Outcome, telemetry::logs};

/// Operations of a transaction that a line lists.
const KEYS_MAX: usize = 256;
/// Bytes of keys after which a line lists no further operation.
const KEYS_BYTES_MAX: usize = 16 << 10;
/// Longest key or name in a line.
const TEXT_BYTES_MAX: usize = 1024;

/// What a line says of the request.
#[derive(Debug, Default)]
pub(super) struct Line {
    /// The call is a write or administrative, and gets its line whatever its outcome.
    is_always: bool,
    fields: Map<String, Value>,
}

/// What a write did.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Effect {
    /// The revision that it made; `None` if it changed no key.
    revision: Option<i64>,
    deleted: i64,
    succeeded: Option<bool>,
    lease: Option<i64>,
}

impl Line {
    pub(super) fn of(context: &Context, method: &Method, subject: Subject<'_>) -> Self {
        let mut line = Self {
            is_always: !method.only_reads,
            fields: Map::new(),
        };
        match subject {
            Subject::Lease(0) => {}
            Subject::Lease(id) => line.set("lease", format!("{id:x}")),
            Subject::Encoded(message) => {
                let name = method.path.rsplit('/').next().unwrap_or_default();
                // The service refuses a message that does not decode.
                let _ = line.add_request(context, name, message);
            }
            _ => line.add_keys(subject),
        }
        if let Subject::Revert(revert) = subject
            && revert.to_revision != 0
        {
            line.set("to_revision", revert.to_revision);
        }
        line
    }

    fn add_keys(&mut self, subject: Subject<'_>) {
        self.is_always = !subject.for_each_key(&mut |used| !used.is_write);
        let (mut keys, mut bytes) = (Vec::new(), 0);
        let is_whole = subject.for_each_key(&mut |used| {
            if used.is_write == self.is_always {
                if keys.len() == KEYS_MAX || bytes > KEYS_BYTES_MAX {
                    return false;
                }
                bytes += used.key.len() + used.range_end.len();
                let mut entry = range_fields(used.key, used.range_end);
                entry.insert("op".into(), used.operation.into());
                entry.extend(used.branch.map(|branch| ("branch".into(), branch.into())));
                keys.push(Value::Object(entry));
            }
            true
        });
        if !is_whole {
            self.set("keys_cut", true);
        }
        self.set("keys", keys);
    }

    /// Adds what names the object of a call to a generated service.
    fn add_request(&mut self, context: &Context, name: &str, message: &[u8]) -> Option<()> {
        let hex = |id: u64| format!("{id:x}");
        match name {
            "RangeStream" | "Diff" => {
                let Names { first, second } = Names::decode(message).ok()?;
                self.set("keys", vec![range_fields(&first, &second)]);
            }
            "History" | "List" => self.set("keys", vec![range_fields(&first_name(message)?, &[])]),
            "Compact" => self.set(
                "to_revision",
                pb::CompactionRequest::decode(message).ok()?.revision,
            ),
            "LeaseRevoke" => self.set("lease", hex(first_number(message)?)),
            "MemberRemove" | "MemberUpdate" | "MemberPromote" | "MoveLeader" | "Repair" => {
                self.set("target_member", hex(first_number(message)?));
            }
            "MemberAdd" => {
                let urls = pb::MemberAddRequest::decode(message)
                    .ok()?
                    .peer_urls
                    .join(",");
                insert_text(&mut self.fields, "peer_urls", urls.as_bytes());
            }
            "Alarm" => {
                let request = pb::AlarmRequest::decode(message).ok()?;
                self.is_always = request.action != AlarmAction::Get as i32;
                self.set("action", request.action().as_str_name());
                self.set("alarm", request.alarm().as_str_name());
            }
            "Authenticate" => {
                // An unknown name may be a password that was typed in the wrong place.
                let name = String::from_utf8(first_name(message)?).ok()?;
                context.auth.state().password_hash(&name).ok()??;
                insert_text(&mut self.fields, "target_user", name.as_bytes());
            }
            "UserAdd" | "UserGet" | "UserDelete" | "UserChangePassword" => {
                insert_text(&mut self.fields, "target_user", &first_name(message)?);
            }
            "UserGrantRole" | "UserRevokeRole" => {
                let Names { first, second } = Names::decode(message).ok()?;
                insert_text(&mut self.fields, "target_user", &first);
                insert_text(&mut self.fields, "role", &second);
            }
            "RoleAdd" | "RoleGet" | "RoleDelete" => {
                insert_text(&mut self.fields, "role", &first_name(message)?);
            }
            "RoleGrantPermission" => {
                let request = pb::AuthRoleGrantPermissionRequest::decode(message).ok()?;
                insert_text(&mut self.fields, "role", request.name.as_bytes());
                let permission = request.perm?;
                self.set("permission", permission.perm_type().as_str_name());
                self.set(
                    "keys",
                    vec![range_fields(&permission.key, &permission.range_end)],
                );
            }
            "RoleRevokePermission" => {
                let request = pb::AuthRoleRevokePermissionRequest::decode(message).ok()?;
                insert_text(&mut self.fields, "role", request.role.as_bytes());
                self.set("keys", vec![range_fields(&request.key, &request.range_end)]);
            }
            _ => {}
        }
        Some(())
    }

    fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.fields.insert(name.to_owned(), value.into());
    }
}

impl Effect {
    pub(super) fn of(outcome: &Outcome) -> Self {
        let mut effect = Self::default();
        match outcome {
            Outcome::Keys(reply) => {
                let (header, succeeded) = match &reply.response {
                    Response::ResponsePut(put) => (put.header, None),
                    Response::ResponseDeleteRange(delete) => (delete.header, None),
                    Response::ResponseTxn(txn) => (txn.header, Some(txn.succeeded)),
                    Response::ResponseRange(_) => (None, None),
                };
                let has_changed = effect.count(&reply.response);
                effect.revision = header.filter(|_| has_changed).map(|it| it.revision);
                effect.succeeded = succeeded;
            }
            Outcome::Revert {
                revision,
                put,
                deleted,
                ..
            } => {
                effect.revision = Some(*revision).filter(|_| put + deleted > 0);
                effect.deleted = *deleted;
            }
            Outcome::LeaseRevoke { revision } => effect.revision = Some(*revision),
            Outcome::LeaseGrant { id, .. } => effect.lease = Some(*id),
            _ => {}
        }
        effect
    }

    /// Adds up the deletions in `response`. Returns whether it changed a key.
    fn count(&mut self, response: &Response) -> bool {
        match response {
            Response::ResponseRange(_) => false,
            Response::ResponsePut(_) => true,
            Response::ResponseDeleteRange(delete) => {
                self.deleted += delete.deleted;
                delete.deleted > 0
            }
            Response::ResponseTxn(txn) => {
                let parts = txn.responses.iter().filter_map(|it| it.response.as_ref());
                parts.filter(|part| self.count(part)).count() > 0
            }
        }
    }
}

/// Writes the line of a call that has ended with `result`, if it gets one.
pub(super) fn write(
    context: &Context,
    call: &Call,
    path: &str,
    line: Line,
    result: &Result<(), Status>,
    effect: Effect,
) {
    let Some(log) = &context.observers.audit else {
        return;
    };
    let outcome = match result {
        Ok(()) => "ok",
        Err(refusal) if status::is_auth_refusal(refusal) => "refused",
        // The write that crosses the quota is applied and gets this error too.
        Err(error) if error.message() == status::no_space().message() => "unknown",
        Err(error) => match error.code() {
            Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable => "unknown",
            _ => "failed",
        },
    };
    if !line.is_always && outcome != "refused" {
        return;
    }
    // The router records no identity for a call that it refuses.
    let identity = call.identity.clone();
    let identity = identity.or_else(|| context.authorize(call, |_| Ok(())).ok().flatten());
    let head = json!({
        "time": logs::utc(SystemTime::now()),
        "member": format!("{:x}", context.header.member_id),
        "method": path,
        "user": identity.as_ref().map(|it| &*it.user),
        "certificate": call.caller().common_name,
        "address": call.remote().map(|remote| remote.to_string()),
        "outcome": outcome,
        "error": result.as_ref().err().map(Status::message),
        "revision": effect.revision,
        "succeeded": effect.succeeded,
        "deleted": Some(effect.deleted).filter(|count| *count > 0),
        "lease": effect.lease.map(|id| format!("{id:x}")),
    });
    let Value::Object(mut fields) = head else {
        return;
    };
    fields.retain(|_, value| !value.is_null());
    fields.extend(line.fields);
    log.write(Value::Object(fields).to_string().as_bytes());
}

/// Writes the line of a refusal inside a stream, which the router does not see.
pub(super) fn write_refusal(
    context: &Context,
    call: &Call,
    path: &str,
    subject: Subject<'_>,
    refusal: &Status,
) {
    if context.observers.audit.is_some() {
        let mut line = Line::default();
        match subject {
            Subject::Lease(id) => line.set("lease", format!("{id:x}")),
            _ => line.add_keys(subject),
        }
        write(
            context,
            call,
            path,
            line,
            &Err(refusal.clone()),
            Effect::default(),
        );
    }
}

/// The first two fields of a request in which both are names or keys.
#[derive(Clone, PartialEq, Message)]
struct Names {
    #[prost(bytes = "vec", tag = "1")]
    first: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    second: Vec<u8>,
}

/// Field 1 of a message, as protobuf's wrapper types decode it: the other fields are skipped.
fn first_name(message: &[u8]) -> Option<Vec<u8>> {
    Vec::<u8>::decode(message).ok()
}

fn first_number(message: &[u8]) -> Option<u64> {
    u64::decode(message).ok()
}

fn range_fields(key: &[u8], range_end: &[u8]) -> Map<String, Value> {
    let mut fields = Map::new();
    insert_text(&mut fields, "key", key);
    if !range_end.is_empty() {
        insert_text(&mut fields, "range_end", range_end);
    }
    fields
}

/// Inserts `bytes` as `name`, or as `name_base64` if they are not UTF-8.
fn insert_text(fields: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => {
            let start = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
            fields.insert(name.to_owned(), start.into())
        }
        Err(_) => {
            let start = STANDARD.encode(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]);
            fields.insert(format!("{name}_base64"), start.into())
        }
    };
    if bytes.len() > TEXT_BYTES_MAX {
        fields.insert(format!("{name}_bytes"), bytes.len().into());
    }
}
