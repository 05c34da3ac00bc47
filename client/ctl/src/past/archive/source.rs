//! The archive that a command line names, and the next step after each of its errors.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quoin_archive::{Cause, Error, Storage, Timeline, storage};
use quoin_base::config::ArchiveUrl;
use quoin_base::error_chain::error_chain;
use quoin_offline::KeyFile;
pub(crate) use quoin_offline::Told;
use quoin_offline::archive::{
    ArchiveError, Catalog, Fault, Reader, Role, Target, are_related, choose,
};

use crate::failure::{Failure, STATUS_ERROR};
use crate::files::failure;
use crate::flags::Flags;
use crate::progress::Progress;

pub(crate) const KEY_ADVICE: &str =
    "Next: give one --encryption-key-file with the keys of all members, retired ones included";

pub(crate) const STORAGE_ADVICE: &str =
    "Next: the objects may be whole; remove the storage's reason, and repeat the command";

/// An archive, and the flags for reading it.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) url: ArchiveUrl,
    pub(crate) timeline: Option<String>,
    pub(crate) key: Option<KeyFile>,
    /// `None` stands for the temporary directory.
    pub(crate) work_directory: Option<PathBuf>,
}

impl Source {
    /// `place` is a URL or a directory. No error repeats a URL, because it may hold a secret.
    pub(crate) fn new(flags: Flags<'_>, place: &str) -> Result<Self, Failure> {
        let url = match std::path::absolute(place).ok().filter(|path| path.is_dir()) {
            Some(path) => format!("file://{}", path.display())
                .replace('%', "%25")
                .replace('?', "%3F")
                .parse(),
            None if place.contains("://") => place.parse::<ArchiveUrl>(),
            // A mistyped URL may still have a password or a query.
            None if !place.contains(['@', '?']) => {
                let text = format!(
                    "there is no directory {place:?}; give the archive's directory, \
                     file:///PATH or s3://BUCKET/PREFIX"
                );
                return Err(Failure::new(STATUS_ERROR, text));
            }
            None => {
                return Err(Failure::arguments(
                    "the archive must be file:///PATH, s3://BUCKET/PREFIX or an existing directory",
                ));
            }
        };
        Ok(Self {
            url: url.map_err(|error| Failure::arguments(error.to_string()))?,
            timeline: flags
                .is_given("timeline")
                .then(|| flags.text("timeline").to_owned()),
            key: crate::files::key(flags)?,
            work_directory: Some(flags.text("work-dir"))
                .filter(|it| !it.is_empty())
                .map(PathBuf::from),
        })
    }

    /// The archive that is the only argument of `verb`.
    pub(crate) fn of_argument(flags: Flags<'_>, verb: &str) -> Result<Self, Failure> {
        match &flags.texts()[..] {
            [place] => Self::new(flags, place),
            _ => Err(Failure::arguments(format!(
                "{verb} expects one argument, the archive's URL"
            ))),
        }
    }

    pub(crate) fn storage(&self) -> Result<Arc<dyn Storage>, Failure> {
        storage::open(&self.url).map_err(|error| failure(&error))
    }

    /// The timeline that `target` means, with a warning if that could be a drill's.
    pub(crate) fn choose(&self, catalogs: &[Catalog], target: Target) -> Result<Catalog, Failure> {
        let take_over = format!("quoinctl archive take-over {} --timeline=", self.word());
        let chosen = choose(catalogs.to_vec(), self.timeline.as_deref(), target);
        let chosen = chosen.map_err(|error| Failure {
            diagnosis: match (&error, target) {
                (ArchiveError::Ambiguous(_), Target::Latest) => format!(
                    "Next: once only one cluster writes there, `{take_over}ID` records the choice"
                ),
                _ => String::new(),
            },
            ..failure(&error)
        })?;
        // Revision 1 is that of an empty store.
        let is_unrelated_claimant = |it: &&Catalog| {
            it.role > Role::Owner && it.end().revision > 1 && !are_related(it, &chosen, catalogs)
        };
        if self.timeline.is_none() && chosen.role > Role::Owner {
            let id = chosen.timeline.id();
            crate::complain(&format!(
                "Warning: timeline {id} does not own the archive, so an unattended restore would \
                 wait. If it is a drill's, choose another with --timeline. Otherwise run \
                 `{take_over}{id}`."
            ));
        } else if self.timeline.is_none()
            && let Some(other) = catalogs.iter().find(is_unrelated_claimant)
        {
            crate::complain(&format!(
                "Warning: timeline {} has data too, and is not known to descend from this one. If \
                 it is production's, this is another cluster's state.",
                other.id()
            ));
        }
        Ok(chosen)
    }

    /// Lists all timelines. Blocks.
    pub(crate) fn catalogs(&self) -> Result<Vec<Catalog>, Failure> {
        let _progress = Progress::start_logged("listing the archive");
        let storage = self.storage()?;
        let catalogs =
            Catalog::read_all(&storage).or_else(|error| self.named_alone(&storage, error));
        let catalogs = catalogs.map_err(|error| failure(&error))?;
        match &self.timeline {
            _ if catalogs.is_empty() => Err(failure(&ArchiveError::Empty)),
            Some(id) if !catalogs.iter().any(|it| self.includes(it)) => {
                Err(failure(&ArchiveError::NoTimeline(id.clone())))
            }
            _ => Ok(catalogs),
        }
    }

    /// An operator who names the timeline needs neither `owner.json` nor the others. Blocks.
    fn named_alone(&self, storage: &Arc<dyn Storage>, error: Error) -> Result<Vec<Catalog>, Error> {
        let (Some(id), Error::Storage { .. }) = (&self.timeline, &error) else {
            return Err(error);
        };
        let Some(timeline) = Timeline::all(storage)?.into_iter().find(|it| it.id() == id) else {
            return Err(error);
        };
        let catalog = Catalog::read(timeline)?;
        crate::complain(&format!(
            "Warning: {}. The other timelines are unknown, so this one counts as a rival.",
            error_chain(&error)
        ));
        Ok(vec![catalog])
    }

    /// Whether `--timeline` names this one, or none.
    pub(crate) fn includes(&self, catalog: &Catalog) -> bool {
        self.timeline
            .as_ref()
            .is_none_or(|id| id == catalog.timeline.id())
    }

    /// Runs `work` with a reader of `catalog`, and shows the steps that it reports. Blocks.
    pub(crate) fn read<T>(
        &self,
        catalog: &Catalog,
        work: impl FnOnce(&Reader, Told<'_>) -> Result<T, ArchiveError>,
    ) -> Result<T, Failure> {
        warn_of_timeline(catalog);
        let timeline = &catalog.timeline;
        let directory = self
            .work_directory
            .clone()
            .unwrap_or_else(std::env::temp_dir);
        let reader = Reader::new(timeline.clone(), self.key.clone(), &directory);
        let reader = reader.map_err(|error| self.advised(&error.into(), catalog))?;
        let progress = Progress::start_logged("reading the archive");
        let done = work(&reader, &mut |step| progress.show(step));
        if let (_, count @ 1..) = reader.sealed_and_plain_counts()
            && self.key.is_some()
        {
            crate::complain(&format!(
                "Warning: {count} of the objects are not sealed, so the key does not vouch for \
                 them. A member without a key wrote them, or they were replaced."
            ));
        }
        done.map_err(|error| self.advised(&error, catalog))
    }

    /// The URL as a word of a shell command.
    pub(crate) fn word(&self) -> String {
        shell_word(&self.url.to_string())
    }

    fn advised(&self, error: &ArchiveError, catalog: &Catalog) -> Failure {
        let standby = catalog.follower.as_ref().map(|(id, first)| {
            format!("from revision {first} on, its standby has the keys, with --timeline={id}; ")
        });
        let list = format!(
            "{}`quoinctl archive list {}` shows what the archive has",
            standby.unwrap_or_default(),
            self.word()
        );
        let diagnosis = match error {
            ArchiveError::Unreachable { faults, .. } if faults.iter().any(lacks_key) => {
                KEY_ADVICE.to_owned()
            }
            ArchiveError::Object(fault) if lacks_key(fault) => KEY_ADVICE.to_owned(),
            ArchiveError::Unreachable { faults, .. } if faults.iter().any(is_undelivered) => {
                STORAGE_ADVICE.to_owned()
            }
            ArchiveError::Key(_) => KEY_ADVICE.to_owned(),
            ArchiveError::Unreachable {
                reachable: Some(revision),
                ..
            } => format!(
                "Next: if the archive is still being copied, wait for that. Otherwise ask for that \
                 revision, as in --to={revision} --timeline={}; {list}",
                catalog.id()
            ),
            ArchiveError::Unreachable { .. } => {
                format!("Next: {list}; only timeline {} was read", catalog.id())
            }
            ArchiveError::Object(_) => format!(
                "Next: `quoinctl archive verify {}` checks all objects",
                self.word()
            ),
            ArchiveError::Work(_) => "Next: give a writable --work-dir with room".to_owned(),
            _ => String::new(),
        };
        Failure {
            diagnosis,
            ..failure(error)
        }
    }
}

/// Whether the object's key is not in the key file.
pub(crate) fn lacks_key(fault: &Fault) -> bool {
    matches!(fault, Fault::Damaged(it) if it.cause == Cause::Key)
}

/// Whether the storage has failed to deliver the object.
pub(crate) fn is_undelivered(fault: &Fault) -> bool {
    matches!(fault, Fault::Damaged(it) if it.cause == Cause::Storage)
}

pub(crate) fn warn_of_timeline(catalog: &Catalog) {
    if catalog.is_superseded && (catalog.role >= Role::Owner || catalog.follower.is_none()) {
        crate::complain(&format!(
            "Warning: the cluster of timeline {} has left its writes to a standby. For any point \
             since then, use that standby's archive or timeline. For a time at which this cluster \
             took the writes, this timeline is the right one.",
            catalog.id()
        ));
    } else if catalog.has_standby && catalog.role == Role::Owner {
        crate::complain(&format!(
            "Note: the cluster of timeline {} has a standby, which may have later writes or be \
             promoted. So its members do not restore it unattended.",
            catalog.id()
        ));
    }
    if catalog.is_distrusted {
        crate::complain(&format!(
            "Warning: a member that uploaded to timeline {} was later quarantined as corrupt, or \
             differed from another. So its objects may be wrong despite valid checksums. Prefer a \
             later timeline.",
            catalog.timeline.id()
        ));
    }
}

/// Whether an argument that may also be a snapshot file means an archive.
pub(crate) fn is_archive(place: &str) -> bool {
    if !Path::new(place).exists() {
        return place.contains("://") || place.starts_with("s3:");
    }
    let mut entries = std::fs::read_dir(place).into_iter().flatten().flatten();
    entries.any(|entry| {
        ["timeline.json", "base"]
            .iter()
            .any(|name| entry.path().join(name).exists())
    })
}

/// Fails if one of these flags is given. For a command that reads no archive.
pub(crate) fn refuse_flags(flags: Flags<'_>, names: &[&str]) -> Result<(), Failure> {
    match names.iter().find(|name| flags.is_given(name)) {
        Some(name) => Err(Failure::arguments(format!(
            "--{name} applies only to an archive, and none is given"
        ))),
        None => Ok(()),
    }
}

/// `text`, quoted if a shell would change it.
pub(crate) fn shell_word(text: &str) -> String {
    match text
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "/:._-%".contains(it))
    {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
