//! Finds damage in the documents of ownership and ancestry.
//!
//! Every reader takes a damaged document for a missing one. A restore may then choose another
//! timeline than it would have, and only this check can tell.

use serde_json::Value;

use crate::object::parse_epoch;
use crate::{Error, Storage, Timeline, document, site_document};
use crate::{owner, restore_point, standby_records, waivers};

/// The documents of a timeline whose content is read. `timeline.json` is checked as the head.
const STEMS: [&str; 8] = [
    "parent",
    "source",
    "presumed",
    "overtaken",
    "followed",
    "superseded",
    "outlived",
    waivers::STEM,
];

/// The names of the damaged documents at the top of `storage` and in `timelines`, sorted.
///
/// # Errors
/// The storage failed.
pub fn damaged_documents<'a>(
    storage: &dyn Storage,
    timelines: impl Iterator<Item = &'a Timeline>,
) -> Result<Vec<String>, Error> {
    // The operator, or a tool that copies the archive, may add files of their own.
    let is_site = |name: &str| {
        let digits = name.strip_prefix("site-").and_then(|it| it.get(..16));
        let site = digits.and_then(|it| u64::from_str_radix(it, 16).ok());
        site.is_some_and(|it| site_document(it) == name)
    };
    let fixed = [
        owner::NAME,
        owner::CLAIMANT_NAME,
        restore_point::NAME,
        standby_records::NAME,
    ];
    let mut names = Vec::from(fixed.map(str::to_owned));
    names.extend(list(storage, "", is_site)?);
    let mut damaged = damaged_among(storage, names)?;
    for timeline in timelines {
        damaged.extend(damaged_documents_of(timeline)?);
    }
    damaged.sort();
    Ok(damaged)
}

/// Like [`damaged_documents`], for the folder of `timeline` alone.
///
/// # Errors
/// The storage failed.
pub fn damaged_documents_of(timeline: &Timeline) -> Result<Vec<String>, Error> {
    let is_epoch = |name: &str| name.strip_suffix(".json").and_then(parse_epoch).is_some();
    let mut names = Vec::from(STEMS.map(|stem| timeline.document(stem)));
    let epochs = format!("{}/epochs", timeline.id());
    let files = list(timeline.storage(), &epochs, is_epoch)?.into_iter();
    names.extend(files.map(|name| format!("{epochs}/{name}")));
    damaged_among(timeline.storage(), names)
}

fn damaged_among(storage: &dyn Storage, names: Vec<String>) -> Result<Vec<String>, Error> {
    let mut damaged = Vec::new();
    for name in names {
        // In this order, so that a document which a leader writes meanwhile is read whole.
        let exists = || storage.exists(&name).map_err(Error::storage("read", &name));
        if exists()? && document::read::<Value>(storage, &name)?.is_none() && exists()? {
            damaged.push(name);
        }
    }
    Ok(damaged)
}

fn list(
    storage: &dyn Storage,
    folder: &str,
    is_wanted: fn(&str) -> bool,
) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    let listed = storage.list(folder, ("", "~"), &mut |name, _| {
        names.extend(is_wanted(name).then(|| name.to_owned()));
    });
    listed.map_err(Error::storage("list", "the archive"))?;
    Ok(names)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::storage::Memory;
    use crate::{Followed, Owner};

    #[test]
    fn each_kind_of_document_is_named_once_it_is_emptied_or_altered() {
        let timeline = Timeline::new(Arc::new(Memory::default()), &Timeline::new_id(1));
        let (storage, epoch) = (timeline.storage(), timeline.document("epochs/1-a"));
        document::write(storage, owner::NAME, &Owner::default()).unwrap();
        document::write(storage, &epoch, &u64::MAX).unwrap();
        timeline.write_site(7).unwrap();
        timeline.write_superseded(2).unwrap();
        let (until, superseded) = (Some(i64::MAX), timeline.document("superseded"));
        timeline
            .write_followed(Followed { until, epoch: 1 })
            .unwrap();
        let copied = timeline.document("epochs/._1-a");
        for name in ["notes.json", "site-notes.json", &copied] {
            document::write_json(storage, name, &"foreign").unwrap();
        }
        let damaged = || damaged_documents(storage, [&timeline].into_iter()).unwrap();
        assert_eq!(damaged(), [""; 0]);

        let site = site_document(7);
        for name in [&epoch, owner::NAME, &site] {
            storage.create(name).unwrap().finish().unwrap();
        }
        let bytes = document::read_bytes(storage, &superseded).unwrap();
        let mut altered: Value = serde_json::from_slice(&bytes).unwrap();
        altered["content"] = 3.into();
        document::write_json(storage, &superseded, &altered).unwrap();
        assert_eq!(damaged(), [&epoch, &superseded, owner::NAME, &site]);
    }
}
