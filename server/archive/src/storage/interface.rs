//! The operations that an archive needs of a directory or a bucket.

use std::{fmt::Debug, io, path::PathBuf};

const COPY_BYTES: usize = 64 << 10;

/// Named objects, in folders that are separated by `/`.
///
/// Calls block, and any number of threads may make them at once. Every call, also of an
/// [`Upload`], fails if the storage makes no progress for a bounded time: the caller may hold a
/// view of the store meanwhile. A bucket retries for minutes, unless a
/// [`Supervisor`](super::Supervisor) ends that. No error text holds a secret.
pub trait Storage: Debug + Send + Sync {
    /// Begins an object, which appears or replaces another of that name at [`Upload::finish`].
    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>>;

    /// Reads an object from `offset` on, in bounded memory; past its end there are no bytes. An
    /// absent object is `ErrorKind::NotFound`. The consumer may pause for any time, or drop the
    /// reader early. If the object is replaced meanwhile, the reader keeps to the old one or fails.
    fn open(&self, name: &str, offset: u64) -> io::Result<Box<dyn io::Read + Send>>;

    /// Copies an object to `out`. Fails as [`Self::open`] does.
    fn read(&self, name: &str, out: &mut dyn io::Write) -> io::Result<()> {
        let mut object = io::BufReader::with_capacity(COPY_BYTES, self.open(name, 0)?);
        io::copy(&mut object, out).map(drop)
    }

    /// Whether the object is there.
    fn exists(&self, name: &str) -> io::Result<bool>;

    /// Passes to `visit`, in any order, the name within `folder` and the size of each object whose
    /// name is strictly between the two bounds. An absent folder is empty, and `""` is the top.
    fn list(
        &self,
        folder: &str,
        between: (&str, &str),
        visit: &mut dyn FnMut(&str, u64),
    ) -> io::Result<()>;

    /// The folders at the top, in any order.
    fn folders(&self) -> io::Result<Vec<String>>;

    /// Removes objects; absent ones are no error. After a failure, any of them may be left.
    fn delete(&self, names: &[String]) -> io::Result<()>;

    /// The object's path if it is a file, which a reader then need not copy.
    fn local_path(&self, _name: &str) -> Option<PathBuf> {
        None
    }
}

/// An object that is being written, in bounded memory. Dropping it abandons the object.
pub trait Upload: io::Write + Send {
    /// Makes the object visible and durable. After an error it is whole or absent, and may still
    /// appear later.
    fn finish(self: Box<Self>) -> io::Result<()>;
}
