//! Checks an archive's listing against the replicated mark and the retention.

use quoin_offline::archive::{Catalog, Fault};

use super::truth::{Checked, Truth};

/// `horizon` is the time back to which the archive must reach. A head that `is_stale` has
/// overwritten one with a later start, so expired objects seem missing until the next round.
pub(super) fn check(truth: &Truth, catalog: &Catalog, horizon: i64, is_stale: bool) -> Checked {
    let (spans, archived) = (catalog.spans(), truth.last().mark.archived);
    let reached = spans.last().map(|span| span.last.to);
    if reached < archived {
        return Err(
            format!("the objects reach {reached:?}, and the mark says {archived:?}").into(),
        );
    }
    let first = truth.entries.iter().find_map(|entry| entry.mark.archived);
    if let Some((base, first)) = catalog.bases.first().zip(first)
        && base.to > first
        && base.time > horizon
    {
        return Err(format!("the retention needs a base before {base:?}").into());
    }
    if is_stale {
        return Ok(());
    }
    if let Some(fault) = catalog
        .faults()
        .into_iter()
        .find(|it| !matches!(it, Fault::Gap(..)))
    {
        return Err(fault.into());
    }
    // A base that lands after its expiry is followed by a hole, and that is no gap.
    let start = catalog.head.as_ref().and_then(|head| head.start);
    for span in spans.iter().skip(1).filter(|it| Some(it.first.to) > start) {
        // Until its first base is in the mark, a cluster reports no archive at all.
        let mark = &truth.around(span.first.to)?[1].mark;
        if !mark.is_in_gap && mark.archived.is_some() {
            return Err(format!("the gap before {:?} was not counted", span.first).into());
        }
    }
    Ok(())
}
