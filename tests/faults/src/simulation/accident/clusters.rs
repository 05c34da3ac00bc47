//! Accidents that bring another cluster to the archive: a clone, a drill, and restores.

use quoin_offline::Changes;
use quoin_offline::archive::{Catalog, History, Past, REVISION_BUMP, Target, choose};
use quoin_store::etcd_file::{EtcdFile, Import};

use super::estate::Estate;
use crate::simulation::histories::Client;
use crate::simulation::{CLUSTER_ID, archive::Checked};

/// A restore is given up after this many attempts.
const ATTEMPTS_COUNT: usize = 6;

impl Estate {
    /// Copies of all volumes, or a forced copy of one, run on another network with the same flags.
    pub(super) fn clone_cluster(&mut self) -> Checked {
        let all = self.enabled(self.production);
        let is_forced = self.random.chance(200);
        let originals = &all[..if is_forced { 1 } else { all.len() }];
        let (ids, cluster_id) = (
            Vec::from_iter(originals.iter().map(|it| it.1)),
            self.world().around.cluster_id,
        );
        let site = self.add_site(cluster_id, &ids, true)?;
        let clones = self.enabled(site);
        // Unless production stops or cannot upload, it is ahead at once, and the clone leaves its
        // timeline alone.
        let way = self.random.below(8);
        match way {
            0 => {}
            1 | 2 => self.disable(&all),
            _ => *self.bucket.read_only.lock() = Some(self.production),
        }
        for (original, clone) in originals.iter().zip(&clones) {
            let snapshot = self.snapshot(*original);
            self.attach(*clone, snapshot);
            if let Some(host) = self.member(*original).seat.as_ref().map(|it| it.host) {
                self.worlds[site].network.assign(host, clone.1);
            }
            if is_forced {
                self.member(*clone).force()?;
            }
        }
        self.pass(1500, 4000);
        self.enable(&clones);
        if way > 1 {
            self.pass(500, 1500);
        }
        *self.bucket.read_only.lock() = None;
        // The operator restarts production with the right credentials.
        if way > 3 {
            self.disable(&all);
        }
        self.enable(&all);
        self.run_beside(site);
        Ok(())
    }

    /// A second cluster has production's `--archive`. It is empty, restored by hand, or restored
    /// unattended.
    pub(super) fn start_second_cluster(&mut self) -> Checked {
        // Beside an idle production, a drill looks like its continuation.
        self.is_idle = self.random.chance(600);
        self.pass(1000, 3000);
        let (way, cluster_id) = (self.random.below(4), self.draw_cluster_id());
        let site = self.retry(|it| match way {
            0 => it.restore_unattended(cluster_id),
            1 => it.found(cluster_id, None),
            _ => {
                let catalogs = Catalog::read_all(&it.bucket.access(Client::Operator))?;
                let catalog = choose(catalogs, None, Target::Latest)?;
                let bump = if way == 2 { REVISION_BUMP } else { 0 };
                it.found(cluster_id, Some((&catalog, catalog.end().revision + bump)))
            }
        });
        if let Some(site) = site {
            self.census.lock().cluster_of((site, 1)).is_drill = way > 0;
            self.run_beside(site);
        }
        self.is_idle = false;
        Ok(())
    }

    /// All volumes are gone, and the cluster restores itself. They return if they `are_late`, and
    /// also if the restore waits for an operator.
    pub(super) fn lose_disks(&mut self, are_late: bool) -> Checked {
        let (all, cluster_id) = (self.enabled(self.production), self.draw_cluster_id());
        self.disable(&all);
        match self.retry(|it| it.restore_unattended(cluster_id)) {
            Some(site) if are_late => self.run_beside(site),
            Some(site) => {
                self.production = site;
                self.pass(0, 4000);
                return self.expect_service();
            }
            None => {}
        }
        self.enable(&all);
        Ok(())
    }

    /// All volumes are gone, and a drill is the first to restore itself, so it owns the archive.
    /// The operator then restores production from a file, and takes the archive over.
    pub(super) fn restore_behind_drill(&mut self) -> Checked {
        let (all, cluster_id) = (self.enabled(self.production), self.draw_cluster_id());
        self.disable(&all);
        let Ok(Some(saved)) = History::find(self.bucket.access(Client::Operator)) else {
            self.enable(&all);
            return Ok(());
        };
        let drill_id = CLUSTER_ID + self.worlds.len() as u64 + 1;
        let drill = self.retry(|it| it.restore_unattended(drill_id));
        if let Some(site) = drill {
            self.run_beside(site);
        }
        let revision = saved.first_revision() + REVISION_BUMP;
        let Some(site) = self.retry(|it| it.found(cluster_id, Some((&saved.newest, revision))))
        else {
            self.enable(&all);
            return Ok(());
        };
        self.production = site;
        self.expect_service()?;
        self.expect_green()?;
        self.is_idle = false;
        // Until the take-over, nothing told the drill from production.
        if let Some(drill) = drill {
            self.record.count("accident-restored-behind-drill");
            self.census.lock().cluster_of((drill, 1)).is_drill = true;
        }
        Ok(())
    }

    fn run_beside(&mut self, site: usize) {
        let most = if self.random.chance(400) { 2000 } else { 8000 };
        self.pass(most / 2, most);
        self.disable(&self.enabled(site));
    }

    /// The same token and peer URLs give the same id.
    fn draw_cluster_id(&mut self) -> u64 {
        CLUSTER_ID
            + if self.random.chance(300) {
                0
            } else {
                self.worlds.len() as u64
            }
    }

    fn retry(&mut self, attempt: impl Fn(&mut Self) -> Checked<usize>) -> Option<usize> {
        for _ in 0..ATTEMPTS_COUNT {
            match attempt(self) {
                Ok(site) => return Some(site),
                Err(refusal) => self.record.tell(|| format!("no restore: {refusal}")),
            }
            self.pass(100, 1000);
        }
        self.record.count("accident-restore-refused");
        None
    }

    /// The steps of a managed founder.
    fn restore_unattended(&mut self, cluster_id: u64) -> Checked<usize> {
        let Some(history) = History::find(self.bucket.access(Client::Operator))? else {
            return self.found(cluster_id, None);
        };
        let site = self.found(
            cluster_id,
            Some((&history.newest, history.first_revision())),
        )?;
        let is_heir = matches!(history.take_over(cluster_id, &[]), Ok(true));
        self.record.note("accident-restored", &[is_heir.into()]);
        Ok(site)
    }

    /// Starts a site, empty or with the latest state of a timeline at the given revision.
    fn found(&mut self, cluster_id: u64, from: Option<(&Catalog, i64)>) -> Checked<usize> {
        let stream = from
            .map(|(catalog, revision)| self.stream(catalog, revision))
            .transpose()?;
        let ids: &[u64] = if self.random.chance(600) {
            &[1]
        } else {
            &[1, 2, 3]
        };
        let site = self.add_site(cluster_id, ids, true)?;
        self.record
            .note("site", &[site as u64, cluster_id, from.is_some().into()]);
        for member in self.worlds[site].members.values_mut() {
            if let Some(Err(error)) = stream.as_ref().map(|it| member.restore(it)) {
                self.record
                    .violated(|| format!("a restored state makes no member: {error}"));
            }
            member.start();
        }
        Ok(site)
    }

    fn stream(&self, catalog: &Catalog, revision: i64) -> Checked<Vec<u8>> {
        let (reader, mut stream) = (self.reader(catalog)?, Vec::new());
        let past = Past::read(catalog, &reader, Target::Latest, &mut |_| {})?;
        let mut extract = tempfile::NamedTempFile::new_in(self.bucket.folder.path())?;
        past.save(&mut extract, &mut |_| {})?;
        let (file, skipped_revisions) = (
            EtcdFile::open(extract.path())?,
            revision.abs_diff(past.image.revision),
        );
        let changes = Changes {
            skipped_revisions,
            is_compacted: skipped_revisions > 0,
        };
        Import::read(&file)?.stream(&file, changes, &mut |chunk| {
            stream.extend_from_slice(&chunk);
            Ok(())
        })?;
        Ok(stream)
    }
}
