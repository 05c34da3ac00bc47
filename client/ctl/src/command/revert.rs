//! revert: shows what it would change, asks, and sends exactly that.

use quoin_client::proto::quoinapipb::{
    Change, DiffRequest, MoveStatusRequest, RevertRequest, RevertResponse,
};
use quoin_client::{Client, KeyValue};
use quoin_kubernetes::Key;
use serde_json::json;

use crate::arguments::range;
use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::output::{self, plain};
use crate::past::comparison::{Comparison, compare, key_of};
use crate::past::decode::Decoder;
use crate::past::moment::Moment;
use crate::past::namespace::Namespace;
use crate::progress::Progress;

/// The server's limits. It enforces them; here they spare a question and an upload.
const KEYS_MAX: usize = 100_000;
const BYTES_MAX: usize = 32 << 20;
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
    let past = match goal {
        Goal::Past(past) => past,
        Goal::Undelete(namespace) => namespace.before_deletion(flags, &client).await?,
    };
    let look = DiffRequest {
        key: key.clone(),
        range_end: range_end.clone(),
        keys_only: decoder.is_none() && namespace.is_none(),
        ..DiffRequest::default()
    };
    let found = compare(flags, &client, &past, None, look).await?;
    check_size(&found.changes)?;
    if let Some(namespace) = &namespace {
        namespace.check(&client, &found.changes).await?;
    }
    let (text, has_work) = preview(&found.changes, without_lost_leases, decoder);
    match is_json {
        true => crate::complain(text.trim_end()),
        false => output::write(text.as_bytes())?,
    }
    warn_of_claims(&found.changes);
    if has_work {
        warn_of_rollback(&client).await;
    }
    if found.changes.is_empty() && range_end.is_empty() {
        crate::complain("Only this one key was compared; --prefix takes all that start with it.");
    }
    if is_dry_run {
        return report_dry_run(is_json, &found.changes, without_lost_leases);
    }
    if !has_work {
        let lease_gone = found.changes.len() as i64;
        return report(
            is_json,
            &RevertResponse {
                lease_gone,
                ..RevertResponse::default()
            },
        );
    }
    if !is_sure {
        crate::question::confirm("Revert?")?;
    }
    let request = RevertRequest {
        key,
        range_end,
        without_lost_leases,
        ..request_for(found, namespace.is_some())
    };
    let progress = Progress::start("reverting");
    let reply = client.revert(request).await?;
    drop(progress);
    report(is_json, &reply)?;
    if flags.is_given("archive") && !is_json {
        crate::complain("That revision is the cluster's: undo without --archive and --timeline.");
    }
    Ok(())
}

fn request_for(found: Comparison, is_filtered: bool) -> RevertRequest {
    let mut request = RevertRequest {
        seen_revision: found.to_revision,
        ..RevertRequest::default()
    };
    // Members have the values of their own revisions, but not those of a backup or an archive.
    // Given a revision, they revert the whole range.
    if !found.is_saved && !is_filtered {
        request.to_revision = found.from_revision;
        return request;
    }
    for change in found.changes {
        match change.before {
            Some(KeyValue {
                key, value, lease, ..
            }) => {
                request.pairs.push(KeyValue {
                    key,
                    value,
                    lease,
                    ..KeyValue::default()
                });
            }
            None => request.deletions.push(key_of(&change)),
        }
    }
    request
}

fn check_size(changes: &[Change]) -> Result<(), Failure> {
    let size = |it: &Change| key_of(it).len() + it.before.as_ref().map_or(0, |it| it.value.len());
    if changes.len() <= KEYS_MAX && changes.iter().map(size).sum::<usize>() <= BYTES_MAX {
        return Ok(());
    }
    let (count, mebibytes) = (changes.len(), BYTES_MAX >> 20);
    let text = format!(
        "{count} keys differ, and a revert changes at most {KEYS_MAX} keys and {mebibytes} MiB; \
         revert longer prefixes one by one"
    );
    Err(Failure::new(STATUS_ERROR, text))
}

/// The text that says what would happen, and whether anything would.
fn preview(
    changes: &[Change],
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
    (text, restored + changed + deleted > 0)
}

/// The preview may lack the values, so it cannot tell the size of the revision.
async fn warn_of_rollback(client: &Client) {
    let status = client.move_status(MoveStatusRequest {}).await;
    if status.is_ok_and(|status| status.way_back_until != 0) {
        crate::complain(
            "Warning: the way back to etcd is open, and a revert is one revision. If it exceeds \
             etcd's --max-request-bytes, you must raise that before a rollback; `quoinctl move \
             status` will say so.",
        );
    }
}

/// A second revert cannot undo this loss, so each claim is named even if the preview is cut.
fn warn_of_claims(changes: &[Change]) {
    for pair in changes.iter().filter_map(|change| change.after.as_ref()) {
        if Key::parse(&pair.key).is_some_and(|key| key.resource() == "persistentvolumeclaims") {
            crate::complain(&format!(
                "Warning: this deletes or replaces the claim {}. Kubernetes may then erase its \
                 volume, unless the reclaim policy is Retain.",
                plain(&pair.key)
            ));
        }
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

fn report(is_json: bool, reply: &RevertResponse) -> Result<(), Failure> {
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
        revision - 1
    );
    output::write(text.as_bytes())
}
