//! Reads objects as a stream and checks them, without a working copy: a member's volume may have
//! no room for one.

use std::io::{self, Read};
use std::{error::Error, path::Path};

use quoin_base::error_chain::error_chain;
use quoin_store::encryption::{self, BackupStream, KeyFile};
use quoin_store::etcd_file::has_right_hash;
use quoin_store::mvcc::change_set::{Effect, Position};

use crate::{Kind, Object, Timeline, segment::Decoder};

/// Checks the objects of a timeline.
#[derive(Clone, Copy)]
pub struct ReadBack<'a> {
    /// The source.
    pub timeline: &'a Timeline,
    /// Opens sealed objects.
    pub key: Option<&'a KeyFile>,
    /// Takes the size of each read. It may pause the thread, and its error ends the read.
    pub pace: &'a dyn Fn(usize) -> io::Result<()>,
}

/// An object that a restore cannot use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} cannot be used: {reason}")]
pub struct Unusable {
    /// The object.
    pub name: String,
    /// Decides the cure.
    pub cause: Cause,
    /// The reader's complaint.
    pub reason: String,
}

/// The kinds of [`Unusable`]. Only `Content` proves that the object is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// It is cut or altered.
    Content,
    /// It is sealed with a key that the reader lacks.
    Key,
    /// It has vanished since the listing.
    Absent,
    /// The storage does not deliver it.
    Storage,
}

/// Notes an error of the storage, which the decoders above would report like damage.
struct Input<'a> {
    object: Box<dyn Read + Send>,
    pace: &'a dyn Fn(usize) -> io::Result<()>,
    failure: &'a mut Option<Cause>,
}

impl ReadBack<'_> {
    /// Reads all of `object`, and checks its seal and its checksums.
    ///
    /// # Errors
    /// A restore with the same key could not use it.
    pub fn check(self, object: &Object) -> Result<(), Unusable> {
        match object.kind {
            Kind::Segment => self.segment(object, &mut |_, _| {}),
            Kind::Base => self.read(object, |input| match has_right_hash(input)? {
                true => Ok(()),
                false => Err("it is cut off or altered: its SHA-256 is wrong".into()),
            }),
        }
    }

    /// Passes every change of `segment` to `visit`. They count only if this succeeds.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub fn segment(
        self,
        segment: &Object,
        visit: &mut dyn FnMut(Position, Effect),
    ) -> Result<(), Unusable> {
        let name = self.timeline.name_of(segment);
        self.read(segment, |input| {
            Ok(Decoder::open(input, &name, *segment)?.for_each(visit)?)
        })
    }

    /// The id of the key that seals `object`; `None` if it is plain. Reads only its header.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub fn key_id(self, object: &Object) -> Result<Option<String>, Unusable> {
        self.read(object, |input| Ok(input.key_id()))
    }

    fn read<T>(
        self,
        object: &Object,
        decode: impl FnOnce(BackupStream<Input<'_>>) -> Result<T, Box<dyn Error>>,
    ) -> Result<T, Unusable> {
        let (name, mut failure) = (self.timeline.name_of(object), None);
        let unusable = |cause, error: &(dyn Error + 'static)| Unusable {
            name: name.clone(),
            cause,
            reason: error_chain(error),
        };
        let opened = self.timeline.storage().open(&name, 0);
        let input = Input {
            object: opened.map_err(|error| unusable(Cause::of_storage(&error), &error))?,
            pace: self.pace,
            failure: &mut failure,
        };
        let decoded = match BackupStream::open(input, Path::new("the object"), self.key) {
            Ok(input) => decode(input).map_err(|error| (Cause::Content, error)),
            Err(error) => Err((Cause::of_seal(&error), error.into())),
        };
        decoded.map_err(|(cause, error)| unusable(failure.unwrap_or(cause), &*error))
    }
}

impl Cause {
    /// Classifies a failed read of the storage.
    pub fn of_storage(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::Absent,
            _ => Self::Storage,
        }
    }

    /// Classifies a failure to open a sealed object.
    pub fn of_seal(error: &encryption::Error) -> Self {
        match error {
            encryption::Error::MissingKey { .. } | encryption::Error::WrongKey { .. } => Self::Key,
            _ => Self::Content,
        }
    }
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.object.read(buffer);
        read.and_then(|count| (self.pace)(count).map(|()| count))
            .inspect_err(|error| *self.failure = Some(Cause::of_storage(error)))
    }
}

impl std::fmt::Debug for ReadBack<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_tuple("ReadBack").field(self.timeline).finish()
    }
}
