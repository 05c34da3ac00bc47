//! The arguments that a line has of a call to a generated service.
//!
//! Each is picked by name from the request type that the handler decodes, so a value or a
//! password cannot get in, and an odd encoding cannot show the log another argument.

use bytes::Bytes;
use prost::Message;
use quoin_proto::{
    authpb::permission::Type,
    etcdserverpb::{
        self as pb, AlarmType, alarm_request::AlarmAction, downgrade_request::DowngradeAction,
    },
    quoinapipb::{AnnounceRequest, MovePhase, MoveRequest, move_request::Verb},
};
use quoin_state::auth;
use serde_json::Value;

use super::{Line, fields::Fields};
use crate::service::observers::sinks::Observed;

/// The 64 URLs and 16 KiB that a member may have, with commas.
const PEER_URLS_BYTES_MAX: usize = (16 << 10) + 64;

/// Adds the arguments of the method `name` to `line`. `None` if the message does not decode,
/// which the service refuses.
pub(super) fn add(line: &mut Line, member: Observed<'_>, name: &str, message: &[u8]) -> Option<()> {
    let fields = &mut line.fields;
    match name {
        "RangeStream" | "Diff" => {
            let Names { first, second } = decode(message)?;
            fields.set_range(&first, &second);
        }
        "History" | "List" | "Lock" | "Unlock" | "Campaign" | "Leader" | "Observe" => {
            fields.set_range(&first_name(message)?, &[]);
        }
        "Proclaim" | "Resign" => {
            let leader: Names = decode(&first_name(message)?)?;
            fields.set_range(&leader.second, &[]);
        }
        "Compact" => {
            let pb::CompactionRequest { revision, physical } = decode(message)?;
            fields.set("to_revision", revision);
            fields.set_flag("physical", physical);
        }
        "LeaseRevoke" => fields.set_id("lease", decode::<u64>(message)?),
        "Alarm" => {
            let request: pb::AlarmRequest = decode(message)?;
            line.is_always = request.action != AlarmAction::Get as i32;
            fields.set("action", named(request.action, AlarmAction::as_str_name));
            fields.set("alarm", named(request.alarm, AlarmType::as_str_name));
            fields.set_id("target_member", request.member_id);
        }
        "Downgrade" => {
            let pb::DowngradeRequest { action, version } = decode(message)?;
            fields.set("action", named(action, DowngradeAction::as_str_name));
            fields.set_text("version", version);
        }
        "Act" => {
            let request: MoveRequest = decode(message)?;
            fields.set("verb", named(request.verb, Verb::as_str_name));
            fields.set_flag("force", request.force);
        }
        "Feed" => fields.set("after_revision", decode::<i64>(message)?),
        "Announce" => {
            let request: AnnounceRequest = decode(message)?;
            fields.set_id("standby_cluster", request.cluster_id);
            fields.set("phase", named(request.phase, MovePhase::as_str_name));
            fields.set_flag("promoted", request.is_promoted);
            line.is_always = !quoin_follow::is_question(&request);
        }
        "Authenticate" => {
            // An unknown name may be a password that was typed in the wrong place.
            let name: String = decode(message)?;
            let hash = member.auth.state().password_hash(&name);
            if matches!(hash, Ok(Some(_)) | Err(auth::Error::NoPasswordUser)) {
                fields.set_text("target_user", name);
            }
        }
        _ if name.starts_with("User") => add_user(fields, name, message)?,
        _ if name.starts_with("Role") => add_role(fields, name, message)?,
        _ => add_member(fields, name, message)?,
    }
    Some(())
}

fn add_member(fields: &mut Fields, name: &str, message: &[u8]) -> Option<()> {
    let urls = match name {
        "MemberAdd" => {
            let request: pb::MemberAddRequest = decode(message)?;
            fields.set_flag("learner", request.is_learner);
            request.peer_urls
        }
        "MemberUpdate" => {
            let request: pb::MemberUpdateRequest = decode(message)?;
            fields.set_id("target_member", request.id);
            request.peer_urls
        }
        "MemberRemove" | "MemberPromote" | "MoveLeader" | "Repair" => {
            fields.set_id("target_member", decode::<u64>(message)?);
            return Some(());
        }
        _ => return Some(()),
    };
    fields.set_cut("peer_urls", urls.join(",").as_bytes(), PEER_URLS_BYTES_MAX);
    Some(())
}

fn add_user(fields: &mut Fields, name: &str, message: &[u8]) -> Option<()> {
    if name != "UserList" {
        fields.set_text("target_user", first_name(message)?);
    }
    match name {
        "UserAdd" => {
            let options = decode::<pb::AuthUserAddRequest>(message)?.options;
            fields.set_flag("no_password", options?.no_password);
        }
        "UserChangePassword" => {
            let request: pb::AuthUserChangePasswordRequest = decode(message)?;
            let is_empty = request.password.is_empty() && request.hashed_password.is_empty();
            fields.set_flag("no_password", is_empty);
        }
        "UserGrantRole" | "UserRevokeRole" => {
            fields.set_text("role", decode::<Names>(message)?.second);
        }
        _ => {}
    }
    Some(())
}

fn add_role(fields: &mut Fields, name: &str, message: &[u8]) -> Option<()> {
    if name != "RoleList" {
        fields.set_text("role", first_name(message)?);
    }
    match name {
        "RoleGrantPermission" => {
            let permission = decode::<pb::AuthRoleGrantPermissionRequest>(message)?.perm?;
            fields.set("permission", named(permission.perm_type, Type::as_str_name));
            fields.set_range(&permission.key, &permission.range_end);
        }
        "RoleRevokePermission" => {
            let request: pb::AuthRoleRevokePermissionRequest = decode(message)?;
            fields.set_range(&request.key, &request.range_end);
        }
        _ => {}
    }
    Some(())
}

/// The first two fields of a request in which both are names or keys.
#[derive(Clone, PartialEq, Message)]
struct Names {
    #[prost(bytes = "vec", tag = "1")]
    first: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    second: Vec<u8>,
}

/// Numbers, strings and bytes decode as protobuf's wrapper types: field 1, with others skipped.
fn decode<M: Message + Default>(message: &[u8]) -> Option<M> {
    M::decode(message).ok()
}

fn first_name(message: &[u8]) -> Option<Bytes> {
    decode(message)
}

/// The name of an enum's value, or the number if it has none.
fn named<E: TryFrom<i32>>(number: i32, name: fn(&E) -> &'static str) -> Value {
    let known = E::try_from(number).ok();
    known
        .map_or_else(|| number.to_string(), |it| name(&it).to_owned())
        .into()
}
