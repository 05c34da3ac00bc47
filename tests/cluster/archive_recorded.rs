//! The promise on stored data, for archives and the members that wrote them.
//!
//! Each recording of format 1 is the data directory of one member, with its archive in `archive`:
//!
//! | revisions | steps |
//! |---|---|
//! | 1 to 6 | a base; leases 1 and 2, the user root, a compaction at 3, the revoke of lease 1 |
//! | 7, 8 | while the storage fails: lease 3, a role, a restart; then whole tables and a base |
//! | 9, 10 | a restart, the user alice, a range deletion, a compaction at 8, `auth enable` |
//! | 11 to 13 | while the storage fails: puts, a compaction at 12 that is held, `kill -9` |

use std::{fs::File, path::Path};

use quoin_archive::storage;
use quoin_offline::archive::{Catalog, Past, Reader, Role, Target, choose, verify};
use quoin_offline::{EtcdSource, HashCheck, KeyFile, etcd_file_hash};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{upgrade::unpack, wait};

/// A revision, the member's HashKV right after it, and its numbers of leases and users.
const ANSWERS: [(i64, u32, usize, usize); 6] = [
    (5, 1_221_013_086, 2, 0),
    (6, 2_659_364_647, 1, 1),
    (7, 1_654_670_637, 2, 1),
    (10, 2_948_824_556, 2, 2),
    (11, 2_159_963_040, 2, 2),
    (13, 134_425_656, 2, 2),
];

fn only_catalog(url: &str) -> Catalog {
    let catalogs = Catalog::read_all(&storage::open(&url.parse().unwrap()).unwrap());
    let [catalog] = catalogs.unwrap().try_into().unwrap();
    catalog
}

fn assert_restores(catalog: &Catalog, key: Option<KeyFile>, answers: &[(i64, u32, usize, usize)]) {
    let work = tempfile::tempdir().unwrap();
    let reader = Reader::new(catalog.timeline.clone(), key, work.path()).unwrap();
    let verified = verify(catalog, &reader, &mut |_| {}).unwrap();
    assert_eq!(verified.faults, []);
    assert!(verified.compared_bases_count > 0);
    for &(revision, hash, leases_count, users_count) in answers {
        // After a restart the compaction comes with the whole tables, behind the last revision.
        let target = match revision == catalog.end().revision {
            true => Target::Latest,
            false => Target::Revision(revision),
        };
        let past = Past::read(catalog, &reader, target, &mut |_| {}).unwrap();
        assert!(revision != 7 || past.rows_revision == Some(6));
        let path = work.path().join("snapshot.db");
        past.save(&mut File::create(&path).unwrap(), &mut |_| {})
            .unwrap();
        let found = etcd_file_hash(&path, 0, work.path(), None).unwrap();
        assert_eq!((found.hash_revision, found.hash), (revision, hash));
        let source = EtcdSource::open(&path, HashCheck::Required).unwrap();
        let file = source.import();
        assert_eq!(
            (file.leases_count, file.users_count),
            (leases_count, users_count)
        );
        assert_eq!(file.has_auth, revision >= 10);
    }
}

#[tokio::test]
async fn a_recorded_archive_restores_and_its_member_continues_it() {
    for kind in ["plain", "sealed"] {
        let folder = tempfile::tempdir().unwrap();
        let name = format!("testdata/upgrade/v5-archive-{kind}.tar.gz");
        let recording = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
        unpack(&recording, folder.path()).unwrap();
        let url = format!("file://{}/archive", folder.path().display());
        let key_path = (kind == "sealed").then(|| folder.path().join("test.key"));
        let key = key_path.as_ref().map(|path| KeyFile::read(path).unwrap());
        assert_restores(&only_catalog(&url), key.clone(), &ANSWERS[..4]);

        // Without its mark the member would begin a timeline, and without its hold leave a gap.
        let options = Options::new(1)
            .flags([format!("--archive={url}"), "--archive-retention=0".into()])
            .flags(key_path.map(|path| format!("--encryption-key-file={}", path.display())));
        let mut cluster = Cluster::prepare(options).unwrap();
        unpack(&recording, &cluster.member(0).unwrap().data).unwrap();
        cluster.start_all().unwrap();
        let continued = wait::until("the held revisions", wait::DEADLINE, async || {
            let catalog = only_catalog(&url);
            match catalog.end().revision {
                13 => Ok(catalog),
                revision => Err(format!("the archive ends at {revision}")),
            }
        });
        assert_restores(&continued.await.unwrap(), key, &ANSWERS[4..]);
    }
}

/// 0.7.1 and 0.8.0 wrote its first timeline in turns, and the upgrade was finalized at revision 8.
/// Then revision 10 was restored with `--take-over` and a bump of 100.
#[test]
fn a_recorded_archive_with_epochs_and_an_owner_restores() {
    let folder = tempfile::tempdir().unwrap();
    let (work, name) = (folder.path(), "testdata/upgrade/v7-archive.tar.gz");
    unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join(name), work).unwrap();
    let url = format!("file://{}", work.display()).parse().unwrap();
    let storage = storage::open(&url).unwrap();
    let all = Catalog::read_all(&storage).unwrap();
    assert!(
        !quoin_archive::Owner::read(&*storage)
            .unwrap()
            .unwrap()
            .is_presumed
    );
    assert!(
        all.iter()
            .map(|it| it.role)
            .eq([Role::Former(0), Role::Owner])
    );
    assert_eq!(all[1].parent.as_ref().unwrap().revision, 10);
    assert_eq!(all[1].timeline.outlived().unwrap().len(), 1);
    let epoch = all[1].bases[0].epoch.unwrap();
    assert!(all[1].timeline.lineage_of(epoch).unwrap().is_some());
    for (target, hash) in [
        (Target::Revision(7), 2_948_784_956),
        (Target::Revision(11), 479_501_180),
        (Target::Latest, 605_902_979),
    ] {
        let (catalog, path) = (
            choose(all.clone(), None, target).unwrap(),
            work.join("a.db"),
        );
        let reader = Reader::new(catalog.timeline.clone(), None, work).unwrap();
        assert_eq!(verify(&catalog, &reader, &mut |_| {}).unwrap().faults, []);
        let past = Past::read(&catalog, &reader, target, &mut |_| {}).unwrap();
        past.save(&mut File::create(&path).unwrap(), &mut |_| {})
            .unwrap();
        assert_eq!(etcd_file_hash(&path, 0, work, None).unwrap().hash, hash);
    }
}
