//! Sends the requests of a revert, and outlasts a compaction between them.

use std::collections::HashSet;

use quoin_client::proto::etcdserverpb::compare::CompareResult;
use quoin_client::proto::quoinapipb::{Change, RevertRequest, RevertResponse};
use quoin_client::{Client, Compare, ServerErrorKind, Txn};

use crate::failure::{Failure, STATUS_ERROR};
use crate::past::comparison::key_of;
use crate::progress::Progress;

/// Well below the default of `--max-txn-ops`.
const COMPARES_MAX: usize = 32;
/// Of one part, if a compaction overtakes each.
const ATTEMPTS_MAX: usize = 8;

/// Returns the sums with the last header, and the revision before the first change.
pub(super) async fn send(
    client: &Client,
    changes: &[Change],
    requests: Vec<RevertRequest>,
) -> Result<(RevertResponse, i64), Failure> {
    let (parts_count, mut sum, mut before) = (requests.len(), RevertResponse::default(), None);
    for (done_count, request) in requests.into_iter().enumerate() {
        if parts_count > 1 {
            crate::complain(&format!("Part {} of {parts_count}", done_count + 1));
        }
        let _progress = Progress::start("reverting");
        let seen = request.seen_revision;
        let reply = (send_part(client, changes, request).await)
            .map_err(|failure| explain(failure, done_count, parts_count, before, seen))?;
        if reply.put + reply.deleted > 0 {
            if before.is_none()
                && let Some(revision) = reply.header.map(|it| it.revision - 1)
            {
                before = Some(revision);
                if done_count + 1 < parts_count {
                    crate::complain(&format!(
                        "If you interrupt this, the parts that were made stay; --to={revision} \
                         undoes them."
                    ));
                }
            }
            sum.header = reply.header;
        }
        sum.put += reply.put;
        sum.deleted += reply.deleted;
        sum.lease_gone += reply.lease_gone;
    }
    Ok((sum, before.unwrap_or_default()))
}

/// Says what a failure has left behind. `before` is the revision before the first change that is
/// known to be made, and `seen` that of the preview.
fn explain(
    mut failure: Failure,
    done_count: usize,
    parts_count: usize,
    before: Option<i64>,
    seen: i64,
) -> Failure {
    const KEEP: &str = "Do not compact meanwhile: after a compaction, both need --archive or a \
                        backup. A revision of another cluster's timeline needs its --timeline.";
    if let Some(before) = before {
        crate::complain(&format!(
            "{done_count} of {parts_count} parts were made. If the next one got no answer, it may \
             have been made too. The same command with the same revision in --to makes the rest, \
             and --to={before} undoes them. {KEEP}"
        ));
        // The member knows only of its one request.
        failure.text = (failure.text).replace("nothing was reverted", "this part was not made");
    } else if failure.suspects.is_some() {
        crate::complain(&format!(
            "The request got no answer, so it may have been made. The same command with the same \
             revision in --to completes the revert, and --to={seen} returns to the state of the \
             preview. {KEEP}"
        ));
    }
    failure
}

/// After a compaction, the request may have the last copy of its values.
async fn send_part(
    client: &Client,
    changes: &[Change],
    mut request: RevertRequest,
) -> Result<RevertResponse, Failure> {
    let has_values = request.to_revision == 0;
    for _ in 1..ATTEMPTS_MAX {
        match client.revert(request.clone()).await {
            Err(error) if has_values && error.server_kind() == Some(ServerErrorKind::Compacted) => {
                crate::complain(
                    "The history was compacted meanwhile, so undoing may need a backup.",
                );
                request.seen_revision = confirm_unchanged(client, changes, &request).await?;
            }
            reply => return Ok(reply?),
        }
    }
    Ok(client.revert(request).await?)
}

/// A recent revision at which the keys of `request` were still as in the preview.
async fn confirm_unchanged(
    client: &Client,
    changes: &[Change],
    request: &RevertRequest,
) -> Result<i64, Failure> {
    let puts = request.pairs.iter().map(|it| &it.key);
    let keys: HashSet<_> = puts.chain(&request.deletions).collect();
    let own = Vec::from_iter(changes.iter().filter(|it| keys.contains(&key_of(it))));
    debug_assert_eq!(own.len(), keys.len());
    let mut first = None;
    for chunk in own.chunks(COMPARES_MAX) {
        let txn = chunk.iter().fold(Txn::new(), |txn, change| {
            let seen = change.after.as_ref().map_or(0, |it| it.mod_revision);
            txn.when(Compare::mod_revision(
                key_of(change),
                CompareResult::Equal,
                seen,
            ))
        });
        let reply = client.txn(txn).await?;
        if !reply.succeeded {
            let text = "a key has changed since the preview, and the history is compacted; repeat \
                        the command with a backup file in --to, or with --archive";
            return Err(Failure::new(STATUS_ERROR, text));
        }
        // The members refuse the revert if a key changes after this revision.
        first = first.or(reply.header.map(|it| it.revision));
    }
    Ok(first.unwrap_or(request.seen_revision))
}
