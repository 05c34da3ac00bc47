//! Uploads bases and segments, sealed if there is a key, in memory that no object's size changes.

use std::io::{self, Write};
use std::ops::ControlFlow;

use quoin_failpoint::failpoint;
use quoin_store::encryption::{BackupWriter, KeyFile};
use quoin_store::etcd_file::{Export, ExportError};
use quoin_store::mvcc::change_set::{Change, Effect, Position};
use quoin_store::{bbolt::Layout, mvcc::Feed, mvcc::lineage::EpochId};

use crate::{Error, Kind, Object, Timeline, segment::Encoder, storage::Upload};

/// The usual size at which a segment ends: below S3's smallest part, so that it is one request.
pub const SEGMENT_BYTES: usize = 4 << 20;

/// Bytes of work between two calls of [`Writer::pace`].
const STEP_BYTES: usize = 64 << 10;

/// The cluster had reached `position` at `time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// A position that was committed.
    pub position: Position,
    /// Milliseconds since 1970.
    pub time: i64,
}

/// Writes objects into a timeline.
#[derive(Clone, Copy)]
pub struct Writer<'a> {
    /// The destination.
    pub timeline: &'a Timeline,
    /// Its first key seals the objects.
    pub key: Option<&'a KeyFile>,
    /// Goes into the names. It must have reached the end of every object.
    pub epoch: Option<EpochId>,
    /// A segment ends at the first position at which it has this size.
    pub segment_bytes: usize,
    /// Called between small steps. It may pause the thread, and its error abandons the object.
    pub pace: &'a dyn Fn() -> io::Result<()>,
}

/// An object on its way into the storage.
struct Output<'a> {
    object: Object,
    upload: BackupWriter<Box<dyn Upload>>,
    pace: &'a dyn Fn() -> io::Result<()>,
}

/// A segment under construction. Its name has its end, so the upload begins once that is decided.
struct OpenSegment<'a> {
    writer: Writer<'a>,
    feed: &'a Feed,
    from: Position,
    /// The stamps that are not encoded yet.
    stamps: &'a [Stamp],
    /// The latest time of the encoded stamps.
    time_max: i64,
    encoder: Encoder,
    output: Option<Output<'a>>,
}

impl<'a> Writer<'a> {
    /// Uploads `export`, which was measured as `layout`, and returns `base` with its size.
    ///
    /// # Errors
    /// The store or the storage failed; the object is whole or absent.
    pub fn base(self, base: Object, export: &Export, layout: &Layout) -> Result<Object, Error> {
        let upload = || {
            let mut output = self.create(base)?;
            export.save_measured(layout, &mut output)?;
            Ok(output.finish()?)
        };
        upload().map_err(|error| match error {
            ExportError::Io(error) => Error::storage("write a base of", self.timeline.id())(error),
            error => error.into(),
        })
    }

    /// Uploads the next segment of `feed`, which has changes after `from`. `stamps` ascend by
    /// position, and the last is not before the feed's end.
    ///
    /// # Errors
    /// As [`Self::base`].
    pub fn segment(
        self,
        feed: &'a Feed,
        from: Position,
        stamps: &'a [Stamp],
    ) -> Result<Object, Error> {
        let mut segment = OpenSegment {
            writer: self,
            feed,
            from,
            stamps: &stamps[stamps.partition_point(|stamp| stamp.position <= from)..],
            time_max: i64::MIN,
            encoder: Encoder::default(),
            output: None,
        };
        let mut written = Ok(());
        feed.read(from, &mut |change| {
            segment.push(change).unwrap_or_else(|error| {
                written = Err(error);
                ControlFlow::Break(())
            })
        })?;
        let finished = written.and_then(|()| segment.finish());
        finished.map_err(Error::storage("write a segment of", self.timeline.id()))
    }

    fn create(self, object: Object) -> io::Result<Output<'a>> {
        let object = Object {
            epoch: self.epoch,
            ..object
        };
        let upload = self
            .timeline
            .storage()
            .create(&self.timeline.name_of(&object))?;
        Ok(Output {
            object,
            upload: BackupWriter::new(upload, self.key)?,
            pace: self.pace,
        })
    }
}

impl<'a> OpenSegment<'a> {
    /// Breaks at the first change that belongs to the next segment.
    fn push(&mut self, change: &Change) -> io::Result<ControlFlow<()>> {
        let position = change.position;
        if self
            .output
            .as_ref()
            .is_some_and(|output| position > output.object.to)
        {
            return Ok(ControlFlow::Break(()));
        }
        let output_bytes = self.encoder.output.len();
        self.push_stamps(|stamped| stamped < position);
        self.encoder.push(change);
        if self.encoder.output.len() > output_bytes {
            (self.writer.pace)()?;
        }
        if self.output.is_none() && self.encoder.buffered_bytes() >= self.writer.segment_bytes {
            // The rows must be exact at a segment's end, because any leader may continue there.
            let to = if self.feed.has_row_history() {
                position
            } else {
                self.feed.end()
            };
            self.output = Some(self.end_at(to)?);
        }
        if let Some(output) = &mut self.output {
            output.write_all(&self.encoder.output)?;
            self.encoder.output.clear();
        }
        Ok(ControlFlow::Continue(()))
    }

    fn finish(mut self) -> io::Result<Object> {
        let mut output = match self.output.take() {
            Some(output) => output,
            None => self.end_at(self.feed.end())?,
        };
        self.push_stamps(|stamped| stamped <= output.object.to);
        let name = self.writer.timeline.name_of(&output.object);
        output.write_all(&self.encoder.finish(&name))?;
        output.finish()
    }

    fn push_stamps(&mut self, is_due: impl Fn(Position) -> bool) {
        while let [stamp, later @ ..] = self.stamps
            && is_due(stamp.position)
        {
            self.encoder
                .push(&Change::new(stamp.position, Effect::Time(stamp.time)));
            (self.stamps, self.time_max) = (later, self.time_max.max(stamp.time));
        }
    }

    fn end_at(&self, to: Position) -> io::Result<Output<'a>> {
        let last = self.stamps.iter().position(|stamp| stamp.position >= to);
        let last = last.ok_or_else(|| io::Error::other("its end has no time"))?;
        // A clock that went back must not hide the later stamps from a listing.
        let times = self.stamps[..=last].iter().map(|stamp| stamp.time);
        let time = times.fold(self.time_max, i64::max);
        self.writer.create(Object {
            to,
            from: self.from,
            time,
            epoch: None,
            kind: Kind::Segment,
            bytes: 0,
        })
    }
}

impl Output<'_> {
    fn finish(self) -> io::Result<Object> {
        (self.pace)()?;
        failpoint!("archive-before-object", |text| Err(io::Error::other(text)));
        // The leader compares this with a listing, to notice an object that was cut short.
        let bytes = self.upload.output_bytes(self.object.bytes);
        self.upload.into_inner()?.finish()?;
        Ok(Object {
            bytes,
            ..self.object
        })
    }
}

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let step_left = STEP_BYTES - self.object.bytes as usize % STEP_BYTES;
        let count = self.upload.write(&bytes[..bytes.len().min(step_left)])?;
        self.object.bytes += count as u64;
        if count == step_left {
            (self.pace)()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.upload.flush()
    }
}

impl std::fmt::Debug for Writer<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Writer")
            .field("timeline", self.timeline)
            .finish_non_exhaustive()
    }
}
