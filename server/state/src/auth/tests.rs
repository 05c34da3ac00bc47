//! Permission checks against a model, the lifetime of simple tokens, and the limits.

use std::{cell::Cell, time::Duration};

use bytes::Bytes;
use proptest::prelude::*;
use quoin_base::key_range::KeyRange;
use quoin_proto::{
    authpb::{Permission, User},
    etcdserverpb::{
        AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
        AuthRoleGrantPermissionRequest, AuthUserDeleteRequest, AuthUserGrantRoleRequest,
    },
};

use super::{password::Passwords, *};

fn user(name: &str) -> User {
    User {
        name: name.to_owned().into(),
        password: "$2a$hash".into(),
        ..User::default()
    }
}

/// The commands that enable authentication, with root, and with alice who has `permissions`.
pub(crate) fn set_up(permissions: impl IntoIterator<Item = Permission>) -> Vec<Action> {
    let mut actions = Vec::new();
    for name in ["root", "alice"] {
        let (user_name, role) = (name.to_owned(), name.to_owned());
        actions.extend([
            Action::UserAdd(user(name)),
            Action::RoleAdd(AuthRoleAddRequest { name: role.clone() }),
            Action::UserGrantRole(AuthUserGrantRoleRequest {
                user: user_name,
                role,
            }),
        ]);
    }
    actions.extend(permissions.into_iter().map(|permission| {
        Action::RoleGrantPermission(AuthRoleGrantPermissionRequest {
            name: "alice".to_owned(),
            perm: Some(permission),
        })
    }));
    actions.push(Action::Enable(AuthEnableRequest {}));
    actions
}

/// Permission to write from `key` up to `range_end`.
pub(crate) fn write(key: &'static str, range_end: &'static str) -> Permission {
    Permission {
        perm_type: 1,
        key: key.into(),
        range_end: range_end.into(),
    }
}

fn as_root(store: &AuthStore, action: &Action) -> Result<(), Error> {
    let root = store.identity_of("root".into());
    store.apply(Some(&root).into(), action, 1).map(drop)
}

fn enabled(permissions: impl IntoIterator<Item = Permission>) -> AuthStore {
    let store = AuthStore::default();
    for action in set_up(permissions) {
        as_root(&store, &action).unwrap();
    }
    store
}

fn log_in_at(store: &AuthStore, user: &str, revision: u64) -> Result<String, Error> {
    let secret = TokenSecret::generate()?;
    let login = Login {
        user: user.to_owned(),
        revision,
        token_digest: secret.digest(),
    };
    store.apply(Caller::default(), &Action::Login(login), 7)?;
    Ok(secret.into_token(7))
}

fn log_in(store: &AuthStore, user: &str) -> String {
    log_in_at(store, user, store.revision()).unwrap()
}

/// A key, a range that is not empty, or all keys from one on, over a small alphabet.
fn any_range() -> impl Strategy<Value = (Bytes, Bytes)> {
    let key = || proptest::collection::vec(0..3_u8, 1..3).prop_map(Bytes::from);
    let range = (key(), prop_oneof![Just(Bytes::new()), key()]);
    range.prop_filter("empty", |(key, end)| {
        !KeyRange::new(key.clone(), end.clone()).is_empty()
    })
}

proptest! {
    #[test]
    fn a_range_is_allowed_exactly_if_each_of_its_keys_is(
        granted in proptest::collection::btree_map(any_range(), 0..3_i32, 0..6),
        (key, range_end) in any_range(),
        is_write: bool,
    ) {
        let store = enabled(granted.iter().map(|((key, range_end), kind)| Permission {
            perm_type: *kind,
            key: key.clone(),
            range_end: range_end.clone(),
        }));
        let is_granted = |key: &Vec<u8>| granted.iter().any(|((start, end), kind)| {
            [i32::from(is_write), 2].contains(kind)
                && KeyRange::new(start.clone(), end.clone()).contains(key)
        });
        // Every bound and its successor is among these.
        let keys = (0..81_u8).flat_map(|n| {
            (1..=3).map(move |length| [n % 3, n / 3 % 3, n / 9 % 3][..length].to_vec())
        });
        let asked = KeyRange::new(key.clone(), range_end.clone());
        let expected = keys.filter(|key| asked.contains(key)).all(|key| is_granted(&key));
        let mode = if is_write { Mode::Write } else { Mode::Read };
        let access = Access { mode, key: &key, range_end: &range_end };
        let found = store.check(Some(&store.identity_of("alice".into())), [access]);
        prop_assert_eq!(found, if expected { Ok(()) } else { Err(Error::PermissionDenied) });
    }
}

#[test]
fn a_lease_is_checked_once_per_interval_and_a_key_between_intervals_is_found() {
    let store = enabled([write("a", "b"), write("c", "d")]);
    let alice = store.identity_of("alice".into());
    let steps = Cell::new(0);
    let check = |keys: &[&'static str]| {
        store.check_lease(Some(&alice), 1, Mode::Write, |_, from| {
            steps.set(steps.get() + 1);
            let next = keys.iter().find(|key| key.as_bytes() >= from);
            next.map(|key| Bytes::from(*key))
        })
    };
    assert_eq!(check(&["a", "a1", "a2", "a3", "c", "c1"]), Ok(()));
    assert_eq!(steps.get(), 3);
    for keys in [["0", "a", "c"], ["a", "b", "c"], ["a", "c", "d"]] {
        assert_eq!(check(&keys), Err(Error::PermissionDenied), "{keys:?}");
    }
}

#[test]
fn only_a_range_that_shares_its_start_is_in_doubt_when_granted_again() {
    let store = enabled([write("a", ""), write("a", "b"), write("c", "d")]);
    let is_in_doubt = |key, end| store.state().is_regrant_in_doubt("alice", &write(key, end));
    assert!(is_in_doubt("a", "b") && is_in_doubt("a", ""));
    assert!(!is_in_doubt("a", "c") && !is_in_doubt("c", "d"));
}

#[test]
fn deleting_a_role_takes_its_permissions_and_makes_identities_stale() {
    let store = enabled([write("a", "")]);
    let check = |identity| store.check(Some(identity), [Access::write(b"a", b"")]);
    let before = store.identity_of("alice".into());
    assert_eq!(check(&before), Ok(()));
    let role = "alice".to_owned();
    as_root(&store, &Action::RoleDelete(AuthRoleDeleteRequest { role })).unwrap();
    assert_eq!(check(&before), Err(Error::OldRevision));
    let after = store.identity_of("alice".into());
    assert_eq!(check(&after), Err(Error::PermissionDenied));
}

#[tokio::test(start_paused = true)]
async fn a_simple_token_lives_while_it_is_used() {
    let store = enabled([]);
    let (used, idle) = (log_in(&store, "alice"), log_in(&store, "alice"));
    for _ in 0..2 {
        tokio::time::advance(Duration::from_secs(299)).await;
        assert_eq!(&*store.resolve(&used).unwrap().user, "alice");
    }
    for bad in [idle, used.replace(".7", ".8"), used.replace(".7", ".07")] {
        assert_eq!(store.resolve(&bad), Err(Error::InvalidToken));
    }
}

#[test]
fn a_new_password_a_deletion_and_the_switch_end_tokens() {
    let name = "alice".to_owned();
    for (action, ends_roots) in [
        (Action::UserChangePassword(user("alice")), false),
        (Action::UserDelete(AuthUserDeleteRequest { name }), false),
        (Action::Disable(AuthDisableRequest {}), true),
    ] {
        let store = enabled([]);
        let (alice, root) = (log_in(&store, "alice"), log_in(&store, "root"));
        let checked = store.revision();
        as_root(&store, &action).unwrap();
        assert_eq!(store.resolve(&alice), Err(Error::InvalidToken));
        assert_eq!(store.resolve(&root).is_err(), ends_roots);
        // A login whose password was checked before the change gets no token after it.
        assert!(log_in_at(&store, "alice", checked).is_err());
    }
}

#[test]
fn a_long_name_is_refused_and_no_hash_is_printed() {
    let store = enabled([]);
    let long = Action::UserAdd(user(&"n".repeat(1025)));
    assert!(matches!(as_root(&store, &long), Err(Error::Limit { .. })));
    assert!(!format!("{store:?} {long:?} {long}").contains("$2a$"));
}

#[tokio::test]
async fn all_72_bytes_of_a_password_count_and_no_hash_matches_nothing() {
    let passwords = Passwords::new(4);
    let text = |last: &str| "p".repeat(71) + last;
    assert!(Password::new(text("qq")).is_err());
    let hash = passwords
        .hash(Password::new(text("q")).unwrap())
        .await
        .unwrap();
    assert!(hash.starts_with(b"$2a$04$"));
    for (given, hash, expected) in [
        (text("q"), Some(hash.clone()), true),
        (text("r"), Some(hash), false),
        (String::new(), Some(Bytes::new()), false),
        (String::new(), None, false),
    ] {
        let found = passwords.verify(Password::truncated(given), hash).await;
        assert_eq!(found, Ok(expected));
    }
}
