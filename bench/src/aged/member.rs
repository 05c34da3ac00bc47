//! One system's member, and its column of the table.

use std::{cell::RefCell, fs, io, net::SocketAddr, path::PathBuf, time::Duration};

use quoin_tests::cluster::{Cluster, Options};

use super::objects::Objects;
use crate::compare::{loaded::address, system::System};
use crate::report::table::{Figure, Table, Target};
use crate::{Error, Result, usage::Usage};

/// A member that uses less than a tenth of a core for this long has no work left.
const REST: Duration = Duration::from_secs(2);
const RESTS_MAX: usize = 60;

pub(super) struct Member<'a> {
    pub(super) system: &'a System,
    pub(super) is_encrypted: bool,
    pub(super) cluster: Cluster,
    pub(super) address: SocketAddr,
    pub(super) objects: Objects,
    table: &'a RefCell<Table>,
}

impl<'a> Member<'a> {
    pub(super) async fn start(
        system: &'a System,
        is_encrypted: bool,
        objects: Objects,
        table: &'a RefCell<Table>,
    ) -> Result<Self> {
        let options = Options::new(1).binary(Some(system.binary.clone()));
        let options = options.flags(["--quota-backend-bytes=64000000000"]);
        let cluster = Cluster::start(if is_encrypted {
            options.encrypted()
        } else {
            options
        })
        .await?;
        let address = address(&cluster, 0)?;
        Ok(Self {
            system,
            is_encrypted,
            cluster,
            address,
            objects,
            table,
        })
    }

    /// Records a figure that only the plain members have.
    pub(super) fn record(&mut self, title: &str, target: Target, value: impl Into<Figure> + Copy) {
        if !self.is_encrypted {
            let mut table = self.table.borrow_mut();
            table.record(self.system, title, target, value.into());
        }
    }

    /// Records a figure with its targets for a plain and an encrypted member. etcd counts for both.
    pub(super) fn record_both(
        &mut self,
        title: &str,
        [plain, encrypted]: [f64; 2],
        value: impl Into<Figure> + Copy,
    ) {
        self.record(title, Target::OfEtcd(plain), value);
        if self.is_encrypted || self.system.is_etcd() {
            let (title, target) = (format!("encrypted: {title}"), Target::OfEtcd(encrypted));
            let mut table = self.table.borrow_mut();
            table.record(self.system, &title, target, value.into());
        }
    }

    pub(super) fn pid(&mut self) -> Result<u32> {
        Ok(self.cluster.process(0)?.id())
    }

    pub(super) fn usage(&mut self) -> Result<Usage> {
        Usage::of(self.pid()?)
    }

    /// Waits for the checkpoints and the repacking that earlier writes have caused.
    pub(super) async fn rest(&mut self) -> Result<()> {
        for _ in 0..RESTS_MAX {
            let before = self.usage()?;
            tokio::time::sleep(REST).await;
            let after = self.usage()?;
            if after.cpu - before.cpu < REST / 10
                && after.written_bytes - before.written_bytes < 1 << 20
            {
                break;
            }
        }
        Ok(())
    }

    /// Reads its files into the page cache, which the other members' turns may have displaced.
    pub(super) fn warm(&self) -> Result<()> {
        for path in self.files()? {
            let read = |file: fs::File| {
                // Read-ahead makes folios of megabytes, which would tax the member's next writes.
                #[cfg(target_os = "linux")]
                rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::Random)?;
                let mut pieces = io::BufReader::with_capacity(1 << 20, file);
                io::copy(&mut pieces, &mut io::sink())
            };
            match fs::File::open(&path).and_then(read) {
                // The member may have removed it since.
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(Error::io(path.display().to_string())(error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The files of its data directory.
    pub(super) fn files(&self) -> Result<Vec<PathBuf>> {
        let (mut files, mut left) = (Vec::new(), vec![self.cluster.member(0)?.data.clone()]);
        while let Some(path) = left.pop() {
            if path.is_dir() {
                let entries = fs::read_dir(&path).map_err(Error::io(path.display().to_string()))?;
                left.extend(entries.flatten().map(|entry| entry.path()));
            } else {
                files.push(path);
            }
        }
        Ok(files)
    }
}
