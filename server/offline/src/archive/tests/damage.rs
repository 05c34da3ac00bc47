//! Missing, cut and altered objects: a restore names the last revision, and verify agrees.

use std::{io, sync::Arc};

use quoin_archive::storage::{Memory, Upload};
use quoin_archive::{Object, Storage, Timeline};

use super::source::{Source, revisions};
use crate::KeyFile;
use crate::archive::{ArchiveError, Fault, Target, verify};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Harm {
    Missing,
    Cut,
    Altered,
}

const HARMS: [Harm; 3] = [Harm::Missing, Harm::Cut, Harm::Altered];

/// A base at revision 1, and segments up to 3, 5 and 7.
fn archive(is_sealed: bool) -> (Source, [Object; 4]) {
    let mut source = Source::new(is_sealed, 1 << 20);
    let objects = [
        source.base(),
        source.segment_until(3),
        source.segment_until(5),
        source.segment_until(7),
    ];
    (source, objects)
}

fn inflict(source: &Source, name: &str, harm: Harm) {
    let mut objects = source.storage.objects.lock();
    let mut bytes = objects.remove(name).unwrap().to_vec();
    let middle = bytes.len() / 2;
    match harm {
        Harm::Missing => return,
        Harm::Cut => bytes.truncate(middle),
        Harm::Altered => bytes[middle] ^= 1,
    }
    objects.insert(name.to_owned(), bytes.into());
}

fn damaged(faults: &[Fault]) -> Vec<&str> {
    let names = faults.iter().filter_map(|fault| match fault {
        Fault::Damaged(it) => Some(it.name.as_str()),
        _ => None,
    });
    names.collect()
}

#[test]
fn harm_to_any_object_is_named_with_the_last_revision_before_it() {
    let sealed = [(true, Harm::Cut), (true, Harm::Altered)];
    for (is_sealed, harm) in HARMS.map(|harm| (false, harm)).into_iter().chain(sealed) {
        for (place, last) in [None, Some(1), Some(3), Some(5)].into_iter().enumerate() {
            let (source, objects) = archive(is_sealed);
            let name = source.timeline.name_of(&objects[place]);
            inflict(&source, &name, harm);
            let (faults, reachable) = source.shortfall(Target::Latest);
            assert_eq!(reachable, last, "{harm:?} {name}");
            match (harm, last) {
                (Harm::Missing, None) => assert_eq!(faults, [Fault::MissingBase(1)]),
                (Harm::Missing, Some(last)) => assert_eq!(faults, [Fault::Missing(last, last + 2)]),
                _ => assert_eq!(damaged(&faults), [&name]),
            }
            assert_eq!(
                source.shortfall(Target::Time(65)).1,
                last,
                "{harm:?} {name}"
            );
            assert!(last.is_none_or(|last| source.restore(Target::Revision(last)).is_ok()));
            let verified = source.verify();
            assert_eq!(verified.faults, faults);
            assert_eq!(
                revisions(&verified),
                Vec::from_iter(last.map(|last| (1, last)))
            );
        }
    }
}

#[test]
fn without_its_head_an_archive_has_revisions_but_no_latest() {
    for harm in HARMS {
        let (source, _) = archive(false);
        let name = source.timeline.head_name();
        inflict(&source, &name, harm);
        let faults = vec![Fault::NoHead(name)];
        assert_eq!(source.verify().faults, faults);
        assert_eq!(source.shortfall(Target::Latest), (faults, Some(7)));
        assert!(source.restore(Target::Revision(7)).is_ok());
    }
}

#[test]
fn a_gap_of_the_cluster_is_told_from_missing_objects() {
    let (mut source, [.., last]) = archive(false);
    source.put_until(10);
    source.base();
    source.segment_until(12);
    for target in [Target::Revision(8), Target::Time(85)] {
        assert_eq!(source.shortfall(target), (vec![Fault::Gap(7, 10)], Some(7)));
    }
    let verified = source.verify();
    assert_eq!(verified.faults, [Fault::Gap(7, 10)]);
    assert_eq!(verified.spans, source.catalog().spans());
    assert_eq!(revisions(&verified), [(1, 7), (10, 12)]);
    inflict(&source, &source.timeline.name_of(&last), Harm::Missing);
    assert_eq!(source.catalog().faults(), [Fault::Missing(5, 10)]);
    assert_eq!(source.restore(Target::Latest).unwrap().store.revision(), 12);
}

#[test]
fn a_base_that_lands_after_its_expiry_is_no_loss() {
    let (mut source, [_late, expired @ ..]) = archive(false);
    let kept = source.base();
    source.head.start = Some(kept.to);
    source.segment_until(9);
    source.timeline.expire(&expired).unwrap();
    let verified = source.verify();
    assert_eq!(verified.faults, []);
    assert!(verified.is_restorable);
    inflict(&source, &source.timeline.name_of(&kept), Harm::Missing);
    assert_eq!(source.catalog().faults(), [Fault::Missing(1, 7)]);
}

#[test]
fn an_older_base_and_overlapping_segments_make_up_for_damage() {
    let (mut source, [_, first, ..]) = archive(false);
    let harmed = [source.base(), source.segments(first.to).unwrap()];
    source.segment_until(9);
    let names = harmed.map(|object| source.timeline.name_of(&object));
    names
        .iter()
        .for_each(|name| inflict(&source, name, Harm::Altered));
    let (restored, verified) = (source.restore(Target::Latest).unwrap(), source.verify());
    assert_eq!(
        restored.store.hash_kv(0).unwrap(),
        source.store.hash_kv(0).unwrap()
    );
    assert_eq!(damaged(&restored.bypassed), names);
    assert_eq!(damaged(&verified.faults), names);
    assert_eq!(revisions(&verified), [(1, 9)]);
}

#[test]
fn verify_reads_the_objects_that_no_restore_would() {
    let (mut source, [_, first, _, last]) = archive(false);
    source.segments(first.to);
    let names = [first, last].map(|object| source.timeline.name_of(&object));
    names
        .iter()
        .for_each(|name| inflict(&source, name, Harm::Cut));
    let verified = source.verify();
    assert_eq!(damaged(&verified.faults), names);
    assert_eq!((verified.objects_count, verified.changes_count), (5, 2 + 4));
}

#[test]
fn a_sealed_archive_needs_its_key() {
    let (mut source, _) = archive(true);
    source.key = None;
    assert!(matches!(
        source.restore(Target::Latest),
        Err(ArchiveError::Key(_))
    ));
    let verified = verify(&source.catalog(), &source.reader(), &mut |_| {});
    assert!(matches!(verified, Err(ArchiveError::Key(_))));
    source.key = Some(KeyFile::ephemeral());
    assert_eq!(source.shortfall(Target::Latest).1, None);
}

#[test]
fn verify_and_the_probe_fail_exactly_when_a_restore_does() {
    let mut failures_count = 0;
    for (place, harm) in (0..7).flat_map(|place| HARMS.map(|harm| (place, harm))) {
        let (mut source, [_, first, ..]) = archive(harm != Harm::Altered);
        source.segments(first.to);
        source.base();
        source.segment_until(9);
        let object = *source.catalog().objects().nth(place).unwrap();
        inflict(&source, &source.timeline.name_of(&object), harm);
        let restores = [2, 4, 6, 9].map(|it| source.restore(Target::Revision(it)).is_ok());
        assert_eq!(
            source.verify().is_restorable,
            restores == [true; 4],
            "{harm:?} {object:?}"
        );
        assert_eq!(source.passes_probe(), restores[3], "{harm:?} {object:?}");
        failures_count += usize::from(restores != [true; 4]);
    }
    assert_eq!(failures_count, 3 * HARMS.len());
}

/// Refuses to deliver one object, as a bucket does with one in cold storage.
#[derive(Debug)]
struct Cold(Memory, String);

impl Storage for Cold {
    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        self.0.create(name)
    }

    fn open(&self, name: &str, offset: u64) -> io::Result<Box<dyn io::Read + Send>> {
        match name == self.1 {
            true => Err(io::Error::other("cold")),
            false => self.0.open(name, offset),
        }
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        self.0.exists(name)
    }

    fn list(
        &self,
        folder: &str,
        between: (&str, &str),
        visit: &mut dyn FnMut(&str, u64),
    ) -> io::Result<()> {
        self.0.list(folder, between, visit)
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        self.0.folders()
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        self.0.delete(names)
    }
}

#[test]
fn a_restore_goes_around_a_base_that_the_storage_does_not_deliver() {
    let (mut source, _) = archive(false);
    let base = source.base();
    let name = source.timeline.name_of(&base);
    let cold = Cold(source.storage.clone(), name.clone());
    source.timeline = Timeline::new(Arc::new(cold), source.timeline.id());
    let restored = source.restore(Target::Latest).unwrap();
    assert_eq!(damaged(&restored.bypassed), [name]);
    assert_eq!(restored.store.revision(), 7);
}
