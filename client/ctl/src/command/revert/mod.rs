//! revert: shows what it would change, asks, and sends exactly that.

mod parts;
mod plan;
mod room;

use quoin_client::Client;
use quoin_client::proto::quoinapipb::{
    Change, DiffRequest, MoveStatusRequest, RevertRequest, RevertResponse,
};
use serde_json::json;

use crate::arguments::range;
use crate::connect::{self, Patience};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::output::{self, plain};
use crate::past::comparison::{compare, key_of};
use crate::past::decode::Decoder;
use crate::past::moment::{self, Moment};
use crate::past::namespace::Namespace;
use plan::{BYTES_MAX, Plan, difference};

/// Keys that the preview names.
const SHOWN_COUNT: usize = 20;

/// The state that a revert goes back to.
enum Goal<'a> {
    Past(Moment),
    Undelete(&'a Namespace<'a>),
}

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let (past, namespace) = (Moment::of_past_flag(flags, "to")?, Namespace::of(flags)?);
    let usage = "revert expects one key or prefix, and --to=<revision, time or backup file>";
    let (key, goal) = match (&flags.arguments()[..], past, &namespace) {
        ([key], Some(past), _) => (key.clone(), Goal::Past(past)),
        ([key], None, Some(namespace)) => (key.clone(), Goal::Undelete(namespace)),
        _ => return Err(Failure::arguments(usage)),
    };
    let decoder = Decoder::of(flags, &[])?;
    let (is_json, is_sure) = (connect::printer(flags)?.is_json()?, flags.switch("yes")?);
    let is_dry_run = flags.switch("dry-run")?;
    let without_lost_leases = flags.switch("without-lost-leases")?;
    let is_prefix = flags.switch("prefix")? || namespace.is_some();
    let (key, range_end) = range(key, None, is_prefix, false);
    let mut config = connect::config(flags, Patience::Short)?;
    config.send_bytes_max = config.send_bytes_max.max(2 * BYTES_MAX);
    let client = connect::logged_in(flags, config).await?;
    moment::check_clock(flags, &["to"], &client).await?;
    let past = match goal {
        Goal::Past(past) => past,
        Goal::Undelete(namespace) => namespace.before_deletion(flags, &client).await?,
    };
    let in_parts = flags.switch("in-parts")?;
    // Kubernetes' keys begin with a slash, and the empty prefix is one zero.
    let spares = !flags.switch("exact")? && matches!(key.first(), None | Some(b'/' | 0));
    let look = DiffRequest {
        key: key.clone(),
        range_end: range_end.clone(),
        keys_only: decoder.is_none() && namespace.is_none() && !spares && !in_parts,
        ..DiffRequest::default()
    };
    let mut plan = make_plan(flags, &client, &past, look, namespace.is_some()).await?;
    if spares {
        plan.spare_controllers(!is_prefix);
    }
    let base = RevertRequest {
        key,
        range_end,
        without_lost_leases,
        ..RevertRequest::default()
    };
    let requests = plan.requests(base, in_parts)?;
    if let Some(namespace) = &namespace {
        namespace.check(&client, &plan.changes).await?;
    }
    let (text, has_work) = preview(&plan, without_lost_leases, decoder);
    show(text, &plan, requests.len(), is_json)?;
    if has_work {
        warn_of_move(&client).await;
    }
    if plan.changes.is_empty() && !is_prefix {
        crate::complain("Only this one key was compared; --prefix takes all that start with it.");
    }
    if is_dry_run {
        return report_dry_run(is_json, &plan.changes, without_lost_leases);
    }
    if !has_work {
        let lease_gone = plan.changes.len() as i64;
        return report(
            is_json,
            &RevertResponse {
                lease_gone,
                ..RevertResponse::default()
            },
            0,
        );
    }
    if in_parts {
        room::check(&client, &requests, plan.is_from_history).await?;
    }
    if !is_sure {
        crate::question::confirm("Revert?")?;
    }
    let (reply, before) = parts::send(&client, &plan.changes, requests).await?;
    report(is_json, &reply, before)?;
    if flags.is_given("archive") && !is_json {
        crate::complain("That revision is the cluster's: undo without --archive and --timeline.");
    }
    Ok(())
}

async fn make_plan(
    flags: Flags<'_>,
    client: &Client,
    past: &Moment,
    mut look: DiffRequest,
    is_filtered: bool,
) -> Result<Plan, Failure> {
    let spares_claims = !flags.switch("exact")? && !look.range_end.is_empty();
    let without_lost_leases = flags.switch("without-lost-leases")?;
    let is_claim = |it: &Change| plan::is_claim(it, without_lost_leases);
    let mut found = compare(flags, client, past, None, look.clone()).await?;
    // A plan that leaves keys out must send the values of the others.
    if spares_claims && look.keys_only && found.changes.iter().any(is_claim) {
        look.keys_only = false;
        found = compare(flags, client, past, None, look).await?;
    }
    let mut plan = Plan::new(found, is_filtered);
    if spares_claims {
        plan.spare_claims(without_lost_leases);
    }
    Ok(plan)
}

/// Prints the preview `text` of a plan that takes `count` revisions, and its warnings.
fn show(mut text: String, plan: &Plan, count: usize, is_json: bool) -> Result<(), Failure> {
    if count > 1 {
        text += &format!("This takes {count} revisions, and clients see the states in between.\n");
    }
    match is_json {
        true => crate::complain(text.trim_end()),
        false => output::write(text.as_bytes())?,
    }
    for warning in plan
        .changes
        .iter()
        .filter_map(|it| difference(it).warning())
    {
        crate::complain(&warning);
    }
    let is_leased =
        |it: &&Change| !it.lease_gone && it.before.iter().chain(&it.after).any(|it| it.lease != 0);
    if let count @ 1.. = plan.changes.iter().filter(is_leased).count() {
        crate::complain(&format!(
            "Warning: {count} of these keys have a live lease. If one is a lock or names a leader, \
             the revert can give it a second holder, or a former one."
        ));
    }
    Ok(())
}

/// The text that says what would happen, and whether anything would.
fn preview(
    Plan { changes, left, .. }: &Plan,
    without_lost_leases: bool,
    decoder: Option<Decoder>,
) -> (String, bool) {
    let action = |change: &Change| action(change, without_lost_leases);
    let line = |it: &Change| {
        // From the present to the past, as the revert will change it.
        let diff = |decoder: Decoder| {
            decoder
                .transition(it.after.as_ref(), it.before.as_ref())
                .lines()
        };
        let lines = decoder
            .filter(|_| !it.lease_gone || without_lost_leases)
            .map(diff)
            .unwrap_or_default();
        format!("{:7} {}\n{lines}", action(it), plain(&key_of(it)))
    };
    let mut text: String = changes.iter().take(SHOWN_COUNT).map(line).collect();
    if let Some(more @ 1..) = changes.len().checked_sub(SHOWN_COUNT) {
        text += &format!("... and {more} more; `quoinctl diff` lists all\n");
    }
    let [restored, changed, deleted] = counts(changes, without_lost_leases);
    text += &format!("Keys to restore: {restored}, to change: {changed}, to delete: {deleted}.\n");
    if let count @ 1.. = changes.iter().filter(|change| change.lease_gone).count() {
        let fate = match without_lost_leases {
            true => "They are put without a lease, and will not expire",
            false => "They stay as they are; --without-lost-leases puts them without a lease",
        };
        text += &format!("Keys whose lease is gone: {count}. {fate}.\n");
    }
    for (reason, counts) in left {
        let counts = Vec::from_iter(
            counts
                .iter()
                .map(|(resource, count)| format!("{count} {resource}")),
        );
        text += &format!(
            "{reason}: {}. --exact reverts them too.\n",
            counts.join(", ")
        );
    }
    (text, restored + changed + deleted > 0)
}

async fn warn_of_move(client: &Client) {
    let Ok(status) = client.move_status(MoveStatusRequest {}).await else {
        return;
    };
    // The preview may lack the values, so it cannot tell the size of the revision.
    if status.way_back_until != 0 {
        crate::complain(
            "Warning: the way back to etcd is open, and a revert is one revision. If it exceeds \
             etcd's --max-request-bytes, you must raise that before a rollback; `quoinctl move \
             status` will say so.",
        );
    }
}

fn action(change: &Change, without_lost_leases: bool) -> &'static str {
    match (&change.before, &change.after) {
        _ if change.lease_gone && !without_lost_leases => "leave",
        (None, _) => "delete",
        (_, None) => "restore",
        _ => "change",
    }
}

/// The keys to restore, to change and to delete.
fn counts(changes: &[Change], without_lost_leases: bool) -> [usize; 3] {
    let actions = || changes.iter().map(|it| action(it, without_lost_leases));
    ["restore", "change", "delete"].map(|kind| actions().filter(|it| *it == kind).count())
}

fn report_dry_run(
    is_json: bool,
    changes: &[Change],
    without_lost_leases: bool,
) -> Result<(), Failure> {
    if !is_json {
        return output::write(b"Dry run: nothing was changed.\n");
    }
    let [restored, changed, deleted] = counts(changes, without_lost_leases);
    output::write_json(&json!({
        "revision": null,
        "put": restored + changed,
        "deleted": deleted,
        "lease_gone": changes.iter().filter(|change| change.lease_gone).count(),
        "dry_run": true,
    }))
}

fn report(is_json: bool, reply: &RevertResponse, before: i64) -> Result<(), Failure> {
    let (put, deleted, lease_gone) = (reply.put, reply.deleted, reply.lease_gone);
    let revision = reply
        .header
        .filter(|_| put + deleted > 0)
        .map(|it| it.revision);
    if is_json {
        let counts =
            json!({"revision": revision, "put": put, "deleted": deleted, "lease_gone": lease_gone});
        return output::write_json(&counts);
    }
    let Some(revision) = revision else {
        return output::write(b"Nothing was changed.\n");
    };
    let lost = match lease_gone {
        0 => String::new(),
        count => format!(", {count} whose lease is gone"),
    };
    let text = format!(
        "Reverted at revision {revision}: {put} put, {deleted} deleted{lost}. --to={} undoes it.\n",
        before
    );
    output::write(text.as_bytes())
}
