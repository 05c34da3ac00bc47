//! A reply of Top as rows of text, and as JSON.

use quoin_client::proto::quoinapipb::{Load, MemberLoad, SlowCall, TopResponse};
use serde_json::{Value, json};

use super::{BY_NAMESPACE, BY_RESOURCE, View};
use crate::output::{plain, size};
use crate::past::moment::time_text;

/// One table. Its cells hold no control characters.
#[derive(Debug)]
pub(super) struct Section {
    pub(super) title: &'static str,
    pub(super) header: Vec<&'static str>,
    pub(super) rows: Vec<Vec<String>>,
}

/// Members, keys, prefixes, clients, users, stored prefixes, watchers and slow calls.
pub(super) fn sections(reply: &TopResponse, view: View) -> [Section; 8] {
    let count = usize::try_from(view.request.limit).unwrap_or(0);
    let member = |id| {
        let found = reply.members.iter().find(|member| member.id == id);
        found.map_or_else(|| format!("{id:x}"), |it| plain(it.name.as_bytes()))
    };
    let stored = reply.stored.iter().map(|it| {
        vec![
            size(it.bytes.unsigned_abs()),
            it.revisions.to_string(),
            plain(&it.prefix),
        ]
    });
    let watchers = reply.watchers.iter().map(|it| {
        let key = plain(&it.key) + if it.is_range { " ..." } else { "" };
        vec![
            it.revisions_behind.to_string(),
            member(it.member_id),
            plain(it.client.as_bytes()),
            key,
        ]
    });
    let slow = reply
        .slow_calls
        .iter()
        .map(|it| slow_row(it, member(it.member_id)));
    let newest = reply.members.iter().map(|it| it.applied_index).max();
    let members = reply
        .members
        .iter()
        .map(|it| member_row(it, newest.unwrap_or(0)));
    let section = |title, header: &[&'static str], rows| Section {
        title,
        header: header.to_vec(),
        rows,
    };
    let loads = |title, name, list| {
        section(
            title,
            &["CALLS/S", "BYTES/S", name],
            load_rows(list, count, view.by_bytes),
        )
    };
    let (groups, group) = match view.request.depth {
        BY_RESOURCE => ("Resources", "RESOURCE"),
        BY_NAMESPACE => ("Namespaces", "NAMESPACE"),
        _ => ("Prefixes", "PREFIX"),
    };
    [
        section(
            "Members",
            &[
                "NAME", "ROLE", "REVISION", "LAG", "CALLS/S", "BYTES/S", "P50", "P99", "DB",
                "WATCHERS", "TROUBLE",
            ],
            members.collect(),
        ),
        loads("Keys", "KEY", &reply.keys),
        loads(groups, group, &reply.prefixes),
        loads("Clients", "CLIENT", &reply.clients),
        loads("Users", "USER", &reply.users),
        section("Stored", &["BYTES", "REVISIONS", group], stored.collect()),
        section(
            "Lagging watchers",
            &["BEHIND", "MEMBER", "CLIENT", "KEY"],
            watchers.collect(),
        ),
        section(
            "Slow calls",
            &["TIME", "MEMBER", "TOOK", "WAITED IN", "CALLER", "REQUEST"],
            slow.collect(),
        ),
    ]
}

/// Keys and names are strings here, escaped as in the tables; ids are hexadecimal.
pub(super) fn json(reply: &TopResponse) -> Value {
    fn list<T>(rows: &[T], row: impl Fn(&T) -> Value) -> Value {
        rows.iter().map(row).collect()
    }
    let load = |it: &Load| {
        json!({
            "name": plain(&it.name),
            "calls_per_second": it.calls_per_second,
            "bytes_per_second": it.bytes_per_second,
        })
    };
    let member = |it: &MemberLoad| {
        json!({
            "id": format!("{:x}", it.id), "name": it.name, "error": it.error, "alarms": it.alarms,
            "is_leader": it.is_leader, "is_learner": it.is_learner, "revision": it.revision,
            "applied_index": it.applied_index, "db_size": it.db_size, "watchers": it.watchers,
            "calls_per_second": it.calls_per_second, "bytes_per_second": it.bytes_per_second,
            "p50_seconds": it.p50_seconds, "p99_seconds": it.p99_seconds,
        })
    };
    let slow = |it: &SlowCall| {
        json!({
            "time": time_text(it.time), "member": format!("{:x}", it.member_id), "method": it.method,
            "request": it.request, "client": it.client, "user": it.user, "seconds": it.seconds,
            "stages": list(&it.stages, |it| json!({"name": it.name, "seconds": it.seconds})),
        })
    };
    let stored = list(
        &reply.stored,
        |it| json!({"prefix": plain(&it.prefix), "bytes": it.bytes, "revisions": it.revisions}),
    );
    let watchers = list(&reply.watchers, |it| {
        json!({
            "member": format!("{:x}", it.member_id), "client": it.client, "key": plain(&it.key),
            "is_range": it.is_range, "revisions_behind": it.revisions_behind,
        })
    });
    json!({
        "members": list(&reply.members, member),
        "keys": list(&reply.keys, load),
        "prefixes": list(&reply.prefixes, load),
        "clients": list(&reply.clients, load),
        "users": list(&reply.users, load),
        "stored": stored,
        "watchers": watchers,
        "slow_calls": list(&reply.slow_calls, slow),
    })
}

fn load_rows(list: &[Load], count: usize, by_bytes: bool) -> Vec<Vec<String>> {
    let mut list = list.to_vec();
    if by_bytes {
        list.sort_by(|one, other| other.bytes_per_second.total_cmp(&one.bytes_per_second));
    }
    let row = |it: &Load| {
        vec![
            rate(it.calls_per_second),
            size(it.bytes_per_second as u64),
            plain(&it.name),
        ]
    };
    list.iter().take(count).map(row).collect()
}

fn member_row(member: &MemberLoad, newest_index: u64) -> Vec<String> {
    let name = plain(member.name.as_bytes());
    if !member.error.is_empty() {
        let unknown = std::iter::repeat_n("-".to_owned(), 9);
        return [name]
            .into_iter()
            .chain(unknown)
            .chain([plain(member.error.as_bytes())])
            .collect();
    }
    let role = match (member.is_leader, member.is_learner) {
        (true, _) => "leader",
        (_, true) => "learner",
        _ => "follower",
    };
    let alarms = (!member.alarms.is_empty()).then(|| plain(member.alarms.join(", ").as_bytes()));
    vec![
        name,
        role.to_owned(),
        member.revision.to_string(),
        (newest_index - member.applied_index).to_string(),
        rate(member.calls_per_second),
        size(member.bytes_per_second as u64),
        milliseconds(member.p50_seconds),
        milliseconds(member.p99_seconds),
        size(member.db_size.unsigned_abs()),
        member.watchers.to_string(),
        alarms.unwrap_or_default(),
    ]
}

fn slow_row(call: &SlowCall, member: String) -> Vec<String> {
    let waits = call
        .stages
        .iter()
        .filter(|it| it.seconds >= call.seconds / 10.0);
    let waits: Vec<_> = waits
        .map(|it| format!("{} {}", it.name, milliseconds(it.seconds)))
        .collect();
    let caller = format!("{} {}", call.user, call.client);
    vec![
        time_text(call.time).chars().skip(11).take(8).collect(),
        member,
        milliseconds(call.seconds),
        if waits.is_empty() {
            "no outcome".to_owned()
        } else {
            waits.join(", ")
        },
        plain(caller.trim_start().as_bytes()),
        call.request.replace(char::is_control, " "),
    ]
}

fn rate(per_second: f64) -> String {
    format!("{per_second:.*}", usize::from(per_second < 10.0))
}

fn milliseconds(seconds: f64) -> String {
    rate(seconds * 1000.0) + "ms"
}
