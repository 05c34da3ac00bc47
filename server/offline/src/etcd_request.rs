//! Translates a request of etcd's log into the command that has the same effect here.
//!
//! etcd's log also holds the requests that etcd refused when it applied them, for a missing
//! lease or permission, say. So a command carries its caller, and the applier decides again.
//! Source: etcd 3.4 to 3.7, `InternalRaftRequest`.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bcrypt::Version;
use bytes::{Buf, Bytes};
use prost::{
    DecodeError, Message,
    encoding::{self, DecodeContext, WireType},
};
use quoin_proto::{
    authpb::User,
    etcdserverpb::{
        AlarmRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, LeaseGrantRequest,
        TxnRequest, request_op,
    },
    quoinpb::{LeaseCheckpoints, command::Request},
};
use quoin_state::{
    auth::{Action, AuthStore, Identity},
    proposal::{ApplyError, Envelope, nesting::DeepTxn},
};
use quoin_store::etcd_file::FIELDS_WITHOUT_EFFECT;
use sha2::{Digest as _, Sha256};

/// Why a request cannot be replayed with the effect that it had in etcd.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unfaithful {
    #[error("it cannot be decoded")]
    Malformed(#[from] DecodeError),
    #[error("its kind of request (field {0}) is unknown")]
    Unknown(u32),
    #[error("its password hash cannot be decoded")]
    Password,
    #[error("quoin refuses it ({0}), and etcd may not have")]
    Refused(ApplyError),
    #[error("it has a range that ends before its key, which etcd may permit differently")]
    InvertedRange,
    #[error("it grants a range again, which etcd may have added instead of replacing it")]
    Regrant,
}

/// The command for an encoded request in an entry of `term`; `None` if it changes nothing.
pub(crate) fn translate(
    mut encoded: Bytes,
    term: u64,
    auth: &AuthStore,
) -> Result<Option<Envelope>, Unfaithful> {
    let (mut header, mut found) = (Header::default(), None);
    while encoded.has_remaining() {
        let (field, wire_type) = encoding::decode_key(&mut encoded)?;
        let context = DecodeContext::default();
        if wire_type != WireType::LengthDelimited {
            encoding::skip_field(wire_type, field, &mut encoded, context)?;
            continue;
        }
        let mut body = Bytes::new();
        encoding::bytes::merge(wire_type, &mut body, &mut encoded, context)?;
        match field {
            FIELD_HEADER => header = Header::decode(body)?,
            _ => found = found.or(Some((field, body))),
        }
    }
    let caller = Identity {
        user: header.user.into(),
        revision: header.auth_revision,
    };
    let command = |(field, body)| command(field, body, caller, header.request_id, term, auth);
    Ok(found.map(command).transpose()?.flatten())
}

/// The request, if it is one that raises or disarms an alarm.
pub(crate) fn alarm_in(encoded: Bytes) -> Option<AlarmRequest> {
    Glimpse::decode(encoded).ok()?.alarm
}

/// The request, if it is a transaction.
pub(crate) fn txn_in(encoded: Bytes) -> Option<TxnRequest> {
    let body = Glimpse::decode(encoded).ok()?.txn?;
    Some(DeepTxn::decode(body).ok()?.0)
}

fn command(
    field: u32,
    body: Bytes,
    mut caller: Identity,
    request_id: u64,
    term: u64,
    auth: &AuthStore,
) -> Result<Option<Envelope>, Unfaithful> {
    let request = match field {
        4 => Request::Put(Message::decode(body)?),
        5 => Request::DeleteRange(Message::decode(body)?),
        6 => Request::Txn(DeepTxn::decode(body)?.0),
        7 => Request::Compaction(Message::decode(body)?),
        8 => {
            let mut grant = LeaseGrantRequest::decode(body)?;
            grant.ttl = grant.ttl.max(LEASE_TTL_SECONDS_MIN);
            Request::LeaseGrant(grant)
        }
        9 => Request::LeaseRevoke(Message::decode(body)?),
        10 => Request::Alarm(Message::decode(body)?),
        11 => Request::LeaseCheckpoint(LeaseCheckpoints {
            term,
            ..Message::decode(body)?
        }),
        _ if FIELDS_WITHOUT_EFFECT.contains(&field) => return Ok(None),
        _ => {
            let action = action(field, body, request_id)?;
            if let Action::RoleGrantPermission(grant) = &action
                && let Some(new) = &grant.perm
                && auth.state().is_regrant_in_doubt(&grant.name, new)
            {
                return Err(Unfaithful::Regrant);
            }
            return Ok(Some(Envelope::auth(Some(&caller), action)));
        }
    };
    if matches!(&request, Request::Txn(txn) if has_inverted_range(txn))
        && auth.check_root(Some(&caller)).is_err()
    {
        return Err(Unfaithful::InvertedRange);
    }
    // etcd checks who may compact, raise alarms and use leases before it logs the request.
    Ok(Some(match request {
        Request::Compaction(_) | Request::Alarm(_) => Envelope::internal(request),
        Request::LeaseGrant(_) | Request::LeaseRevoke(_) if caller.user.is_empty() => {
            caller.user = USER_WITHOUT_ROLES.into();
            Envelope::client(Some(&caller), request)
        }
        _ => Envelope::client(Some(&caller), request),
    }))
}

fn action(field: u32, body: Bytes, request_id: u64) -> Result<Action, Unfaithful> {
    Ok(match field {
        1000 => Action::Enable(Message::decode(body)?),
        1011 => Action::Disable(Message::decode(body)?),
        1100 => {
            let add = AuthUserAddRequest::decode(body)?;
            let password = match add.options.is_some_and(|options| options.no_password) {
                true => Bytes::new(),
                false => password_hash(&add.password, &add.hashed_password, request_id)?,
            };
            Action::UserAdd(User {
                name: add.name.into(),
                password,
                roles: Vec::new(),
                options: add.options,
            })
        }
        1101 => Action::UserDelete(Message::decode(body)?),
        1103 => {
            let change = AuthUserChangePasswordRequest::decode(body)?;
            Action::UserChangePassword(User {
                password: password_hash(&change.password, &change.hashed_password, request_id)?,
                name: change.name.into(),
                ..User::default()
            })
        }
        1104 => Action::UserGrantRole(Message::decode(body)?),
        1105 => Action::UserRevokeRole(Message::decode(body)?),
        1200 => Action::RoleAdd(Message::decode(body)?),
        1201 => Action::RoleDelete(Message::decode(body)?),
        1203 => Action::RoleGrantPermission(Message::decode(body)?),
        1204 => Action::RoleRevokePermission(Message::decode(body)?),
        _ => return Err(Unfaithful::Unknown(field)),
    })
}

/// etcd 3.4 logs the plain password, and hashes it when it applies the entry. Every new member
/// must come to the same hash, so the salt is derived from the request's id, which is unique.
fn password_hash(plain: &str, hashed: &str, request_id: u64) -> Result<Bytes, Unfaithful> {
    if plain.is_empty() || !hashed.is_empty() {
        let hash = STANDARD.decode(hashed).map_err(|_| Unfaithful::Password)?;
        return Ok(hash.into());
    }
    let digest = Sha256::digest(request_id.to_le_bytes());
    let salt = digest.first_chunk().copied().unwrap_or_default();
    let hash = bcrypt::hash_with_salt(plain, BCRYPT_COST, salt);
    let hash = hash.map_err(|_| Unfaithful::Password)?;
    Ok(hash.format_for_version(Version::TwoA).into())
}

/// Such a range has no keys, but its permission decides on the transaction's other writes.
fn has_inverted_range(txn: &TxnRequest) -> bool {
    let is_inverted = |key: &[u8], end: &[u8]| !matches!(end, [] | [0]) && end <= key;
    let mut operations = txn.success.iter().chain(&txn.failure);
    (txn.compare.iter()).any(|it| is_inverted(&it.key, &it.range_end))
        || operations.any(|operation| match &operation.request {
            Some(request_op::Request::RequestRange(it)) => is_inverted(&it.key, &it.range_end),
            Some(request_op::Request::RequestDeleteRange(it)) => {
                is_inverted(&it.key, &it.range_end)
            }
            Some(request_op::Request::RequestTxn(nested)) => has_inverted_range(nested),
            _ => false,
        })
}

#[derive(Message)]
struct Header {
    #[prost(uint64, tag = "1")]
    request_id: u64,
    #[prost(string, tag = "2")]
    user: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

/// The kinds of request that are examined without a replay.
#[derive(Message)]
struct Glimpse {
    #[prost(bytes = "bytes", optional, tag = "6")]
    txn: Option<Bytes>,
    #[prost(message, optional, tag = "10")]
    alarm: Option<AlarmRequest>,
}

const FIELD_HEADER: u32 = 100;
/// etcd's default. Not a flag, because all new members must use the same.
const BCRYPT_COST: u32 = 10;
/// etcd raises a shorter TTL when it applies the grant; to this, at its default election timeout.
const LEASE_TTL_SECONDS_MIN: i64 = 2;
/// Stands in for an anonymous caller, whom the applier would refuse any lease.
const USER_WITHOUT_ROLES: &str = "\0anonymous";

#[cfg(test)]
mod tests {
    use quoin_proto::etcdserverpb::{RangeRequest, RequestOp};

    use super::*;

    fn translated(field: u32, body: &impl Message) -> Result<Option<Envelope>, Unfaithful> {
        let mut encoded = Vec::new();
        encoding::message::encode(field, body, &mut encoded);
        translate(encoded.into(), 1, &AuthStore::default())
    }

    #[test]
    fn what_cannot_be_replayed_faithfully_is_refused_without_showing_a_password() {
        let add = AuthUserAddRequest {
            name: "app".to_owned(),
            hashed_password: "secret!".to_owned(),
            ..AuthUserAddRequest::default()
        };
        assert!(matches!(translated(1100, &add), Err(Unfaithful::Password)));
        assert!(matches!(translated(12, &add), Err(Unfaithful::Unknown(12))));
        assert!(matches!(translated(1012, &add), Ok(None)));
        let cut_off = translate(
            Bytes::from_static(&[4 << 3 | 2, 9, 0]),
            1,
            &AuthStore::default(),
        );
        assert!(matches!(cut_off, Err(Unfaithful::Malformed(_))));
    }

    #[test]
    fn a_plain_password_gets_one_hash_on_every_member_and_a_salt_of_its_own() {
        let hash = |request_id| password_hash("secret", "", request_id).unwrap();
        let first = hash(1);
        assert!(first == hash(1) && first != hash(2));
    }

    #[test]
    fn an_inverted_range_is_found_in_a_nested_transaction() {
        let holding = |request| TxnRequest {
            failure: vec![RequestOp {
                request: Some(request),
            }],
            ..TxnRequest::default()
        };
        for (end, is_inverted) in [
            ("a", true),
            ("m", true),
            ("z", false),
            ("\0", false),
            ("", false),
        ] {
            let inner = holding(request_op::Request::RequestRange(RangeRequest {
                key: "m".into(),
                range_end: end.into(),
                ..RangeRequest::default()
            }));
            let outer = holding(request_op::Request::RequestTxn(inner));
            assert_eq!(has_inverted_range(&outer), is_inverted, "{end:?}");
            assert!(translated(6, &outer).is_ok(), "nobody needs a permission");
        }
    }

    #[test]
    fn a_replayed_grant_gets_the_minimum_ttl() {
        let grant = LeaseGrantRequest { ttl: 0, id: 7 };
        let request = translated(8, &grant).unwrap().unwrap().request;
        assert!(matches!(request, Some(Request::LeaseGrant(it)) if it.ttl == 2));
    }
}
