//! The arguments in the line of every method.

use quoin_server::service::METHODS;
use quoin_tests::cluster::Cluster;
use serde_json::{Value, json};

use super::Log;
use crate::caller::{Caller, DESCRIPTORS};

/// Arguments of methods that only read, and that name no key, user or role.
const UNLISTED: [&str; 5] = ["MemberList", "HashKV", "RevisionAt", "Top", "Check"];

/// For each method a request, and what its line says of it.
fn table() -> Value {
    let (key, range) = (json!({"key": "k"}), json!({"key": "k", "range_end": "l"}));
    let (keys, ranges) = (json!({"keys": [key]}), json!({"keys": [range]}));
    let used = |op| json!({"keys": [{"key": "k", "op": op}]});
    let lease = json!([{"ID": 26}, {"lease": "1a"}]);
    let member = json!([{"ID": 26}, {"target_member": "1a"}]);
    let named = json!([{"name": "k"}, keys]);
    let leader = json!([{"leader": {"name": "n", "key": "k"}}, keys]);
    let user = json!([{"name": "u"}, {"target_user": "u"}]);
    let role = json!([{"role": "r"}, {"role": "r"}]);
    let long = format!("http://{}:1", "h".repeat(2000));
    let of_keys = json!({
        "Range": [key, used("get")],
        "RangeStream": [range, ranges],
        "Put": [{"key": "k", "value": "secret"}, used("put")],
        "DeleteRange": [key, used("delete")],
        "Txn": [{"compare": [key]}, used("compare")],
        "Compact": [{"revision": 5, "physical": true}, {"to_revision": 5, "physical": true}],
        "Watch": [{"create_request": key}, used("get")],
        "LeaseGrant": [{"ID": 26, "TTL": 9}, {"lease": "1a", "ttl": 9}],
        "LeaseRevoke": lease, "LeaseKeepAlive": lease, "LeaseTimeToLive": lease,
        "Lock": named, "Campaign": named, "Leader": named, "Observe": named,
        "Unlock": [key, keys], "Proclaim": leader, "Resign": leader,
        "History": [key, keys], "Diff": [range, ranges], "List": [{"prefix": "k"}, keys],
        // A stranger is refused before the message of a revert is read.
        "Revert": [key, {}],
    });
    let of_members = json!({
        "MemberAdd": [
            {"peer_urls": [long, "http://b:1"], "isLearner": true},
            {"peer_urls": format!("{long},http://b:1"), "learner": true},
        ],
        "MemberUpdate": [
            {"ID": 26, "peer_urls": ["http://b:1"]},
            {"target_member": "1a", "peer_urls": "http://b:1"},
        ],
        "MemberRemove": member, "MemberPromote": member,
        "MoveLeader": [{"targetID": 26}, member[1]],
        "Repair": [{"member_id": 26}, member[1]],
        "Alarm": [
            {"action": "DEACTIVATE", "memberID": 26, "alarm": 77},
            {"action": "DEACTIVATE", "target_member": "1a", "alarm": "77"},
        ],
        "Downgrade": [
            {"action": "ENABLE", "version": "3.6"}, {"action": "ENABLE", "version": "3.6"},
        ],
    });
    let of_users = json!({
        "Authenticate": [{"name": "certified", "password": "secret"}, {"target_user": "certified"}],
        "UserAdd": [
            {"name": "u", "password": "secret", "options": {"no_password": true}},
            {"target_user": "u", "no_password": true},
        ],
        "UserChangePassword": [{"name": "u", "hashedPassword": "secret"}, user[1]],
        "UserGet": user, "UserDelete": user,
        "UserGrantRole": [{"user": "u", "role": "r"}, {"target_user": "u", "role": "r"}],
        "UserRevokeRole": [{"name": "u", "role": "r"}, {"target_user": "u", "role": "r"}],
        "RoleAdd": [{"name": "r"}, role[1]], "RoleGet": role, "RoleDelete": role,
        "RoleGrantPermission": [
            {"name": "r", "perm": {"permType": "WRITE", "key": "k", "range_end": "l"}},
            {"role": "r", "permission": "WRITE", "keys": [range]},
        ],
        "RoleRevokePermission": [
            {"role": "r", "key": "k", "range_end": "l"}, {"role": "r", "keys": [range]},
        ],
    });
    let parts =
        [of_keys, of_members, of_users, of_moves()].map(|it| it.as_object().unwrap().clone());
    Value::Object(parts.into_iter().flatten().collect())
}

fn of_moves() -> Value {
    json!({
        "Act": [{"verb": "CUT", "force": true}, {"verb": "CUT", "force": true}],
        "Feed": [{"after_revision": 5}, {"after_revision": 5}],
        "Announce": [
            {"cluster_id": 26, "phase": "MOVE_PHASE_OPEN", "is_promoted": true},
            {"standby_cluster": "1a", "phase": "MOVE_PHASE_OPEN", "promoted": true},
        ],
    })
}

/// The line without the fields that every line has.
fn arguments(mut line: Value) -> Value {
    for name in [
        "time", "member", "method", "user", "address", "outcome", "error",
    ] {
        line.as_object_mut().unwrap().remove(name);
    }
    line
}

#[tokio::test]
async fn every_method_has_a_line_with_its_arguments_when_it_is_refused() {
    let (log, table) = (Log::new(), table());
    let cluster = Cluster::start(log.options()).await.unwrap();
    let root = Caller::new(&cluster, 0).enable_auth().await;
    let certified = json!({"name": "certified", "options": {"no_password": true}});
    root.ok("Auth.UserAdd", certified).await;
    let stranger = root.with("token", "secret");
    for method in METHODS.iter().filter(|it| !it.path.contains("Health")) {
        let (service, name) = method.path[1..].split_once('/').unwrap();
        let service = DESCRIPTORS.get_service_by_name(service).unwrap();
        let input = service
            .methods()
            .find(|it| it.name() == name)
            .unwrap()
            .input();
        let row = table.get(name).cloned().unwrap_or_else(|| {
            assert!(
                input.fields().len() == 0 || UNLISTED.contains(&name),
                "{name}"
            );
            json!([{}, {}])
        });
        let short_name = format!("{}.{name}", service.name());
        let _refusal = stranger.call(&short_name, row[0].clone()).await;
        let wanted = json!({"method": method.path, "outcome": "refused"});
        assert_eq!(arguments(log.line(0, &wanted).await), row[1], "{name}");
    }

    let revert = json!({
        "key": "k", "seen_revision": 1, "pairs": [{"key": "k", "value": "secret"}],
        "without_lost_leases": true,
    });
    root.ok("Quoin.Revert", revert).await;
    let expected = json!({
        "revision": 2, "keys": [{"key": "k", "op": "revert"}], "seen_revision": 1,
        "given_keys": 1, "without_lost_leases": true,
    });
    assert_eq!(
        arguments(log.line(0, &json!({"revision": 2})).await),
        expected
    );
}
