//! Extracts snapshot files as `quoinctl` does, and compares them with the truth.
//!
//! Each extract reads a base and its segments several times, so the targets are a sample.

use std::path::Path;

use quoin_offline::archive::{Catalog, Past, Reader, Target};
use quoin_store::etcd_file::EtcdFile;

use super::truth::{Checked, Truth};
use crate::simulation::record::Record;

/// Revisions that are extracted, at even distances, beside the ends of the spans.
const SAMPLES_COUNT: usize = 24;

/// Each extract is a file at `path` for a moment.
pub(super) fn check(
    truth: &Truth,
    catalog: &Catalog,
    reader: &Reader,
    path: &Path,
    record: &Record,
) -> Checked {
    let (mut targets, mut listed) = (vec![Target::Latest], Vec::new());
    for span in catalog.spans() {
        let (first, last) = (span.first.to.revision, span.last.to.revision);
        targets.extend([first, last].map(Target::Revision));
        listed.extend((first..=last).map(Target::Revision));
    }
    targets.extend(listed.iter().step_by(listed.len() / SAMPLES_COUNT + 1));
    targets.into_iter().try_for_each(|target| {
        let restore = || {
            let past = Past::read(catalog, reader, target, &mut |_| {})?;
            record.count(
                past.rows_revision
                    .map_or("archive-restore", |_| "archive-restore-keys"),
            );
            compare(truth, &past, target, path)
        };
        restore().map_err(|error| format!("{error}, in the extract of {target:?}").into())
    })
}

fn compare(truth: &Truth, past: &Past<'_>, target: Target, path: &Path) -> Checked {
    if let Some(fault) = past.bypassed.first() {
        return Err(fault.clone().into());
    }
    let mut bytes = Vec::new();
    past.save(&mut bytes, &mut |_| {})?;
    std::fs::write(path, bytes)?;
    let (file, newest) = (EtcdFile::open(path)?, &*truth.last().image);
    // ext4 flushes a file that is overwritten, but not a new one.
    std::fs::remove_file(path)?;
    truth.check_time(past.position(), past.time)?;
    let Target::Revision(revision) = target else {
        return match truth.check_file(newest.revision, &file)? {
            image if image == *newest => Ok(()),
            image => Err(format!("{image:?} is not the cluster's {newest:?}").into()),
        };
    };
    let image = truth.check_file(revision, &file)?;
    match past.rows_revision {
        None => truth.check_rows(past.position(), &image),
        Some(_) => Ok(()),
    }
}
