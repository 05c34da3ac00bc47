//! Work that takes long, beside the thread that serves its connection.
//!
//! A connection's streams share a task, and on few processors all connections
//! share a thread with Raft, so nothing there may run for long or wait for a
//! disk.

use std::sync::LazyLock;

use quoin_base::blocking;
use quoin_store::mvcc::{ReadTransaction, Store};
use tokio::sync::Semaphore;
use tonic::Status;

use super::inline_time;
use crate::service::status;

/// What goes on beside, each kind in places of its own: more at once would take
/// processors from each other, and threads from those that wait for disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// A walk over very many keys.
    Walk,
    /// Any other read of what is in memory, where its thread has no time left: it must not
    /// wait behind walks and disks.
    Short,
    /// A read of something that is not in memory.
    Disk,
    /// A hash of everything.
    Hash,
    /// A read in the order of values, whose first step reads them all.
    Sort,
    /// Compression or decompression of one message.
    Gzip,
}

static WALKS: LazyLock<Semaphore> = LazyLock::new(by_processors);
static SHORT_READS: LazyLock<Semaphore> = LazyLock::new(by_processors);
static DISK_READS: Semaphore = Semaphore::const_new(16);
static HASHES: Semaphore = Semaphore::const_new(1);
static SORTS: Semaphore = Semaphore::const_new(1);
static GZIPS: LazyLock<Semaphore> = LazyLock::new(by_processors);

/// Places for work that needs only a processor: half of those that the cgroup allows.
fn by_processors() -> Semaphore {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    Semaphore::new((processors / 2).clamp(4, 16))
}

/// Reads the newest state: here, unless it `is_long`, the thread has no time left for
/// reads, or it turns out to need the disk, which is what `needs_disk` tells of a failure.
///
/// # Errors
/// The work panicked, or the member is stopping.
pub(crate) async fn read<T, E>(
    store: &Store,
    is_long: bool,
    needs_disk: fn(&E) -> bool,
    work: impl Fn(&ReadTransaction) -> Result<T, E> + Send + 'static,
) -> Result<Result<T, E>, Status>
where
    T: Send + 'static,
    E: Send + 'static,
{
    let (lane, work) = if is_long {
        (Lane::Walk, work)
    } else {
        let (result, work) = if inline_time::is_left() {
            let result = inline_time::counted(|| work(&store.read().in_memory()));
            (result, work)
        } else {
            let store = store.clone();
            let read = move || (work(&store.read().in_memory()), work);
            Box::pin(run(Lane::Short, read)).await?
        };
        if !result.as_ref().is_err_and(needs_disk) {
            return Ok(result);
        }
        (Lane::Disk, work)
    };
    let store = store.clone();
    // The view is made when the work begins: what waits holds nothing.
    // Boxed: what is rare must not make the future of every read larger.
    Box::pin(run(lane, move || work(&store.read()))).await
}

/// Runs `work` on a thread for blocking work, once its lane has a place.
///
/// # Errors
/// The work panicked, or the member is stopping.
///
/// # Cancel safety
/// Work that has begun goes on, for nobody, and keeps its place until its end.
pub(crate) async fn run<T: Send + 'static>(
    lane: Lane,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let places: &Semaphore = match lane {
        Lane::Walk => &WALKS,
        Lane::Short => &SHORT_READS,
        Lane::Disk => &DISK_READS,
        Lane::Hash => &HASHES,
        Lane::Sort => &SORTS,
        Lane::Gzip => &GZIPS,
    };
    let place = places.acquire().await;
    let place = place.map_err(|closed| status::internal(&closed))?;
    let work = move || {
        let _place = place;
        work()
    };
    let done = blocking::spawn(work).await;
    done.map_err(|error| status::internal(&error))
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        time::Duration,
    };

    use tempfile::TempDir;

    use super::*;
    use quoin_store::backend::{Backend, Config, EngineKind, Identity, Unlogged};

    #[tokio::test(start_paused = true)]
    async fn a_short_read_does_not_wait_behind_long_ones() {
        let directory = TempDir::new().unwrap();
        let config = Config::new(directory.path(), EngineKind::Memory, Identity::default());
        let backend = Backend::open(config, Arc::new(Unlogged)).unwrap();
        let store = Store::open(backend).unwrap();
        let _walks = WALKS
            .acquire_many(by_processors().available_permits() as u32)
            .await
            .unwrap();
        inline_time::use_up();
        let work = |view: &ReadTransaction| Ok::<_, ()>(view.revision());
        let answer = read(&store, false, |_| false, work);
        let answer = tokio::time::timeout(Duration::from_secs(30), answer).await;
        assert_eq!(answer.unwrap().unwrap(), Ok(1));
        // What is not in memory is read in a place for that, and not in one of the few here.
        let looks = AtomicUsize::new(0);
        let is_second = move |_: &ReadTransaction| match looks.fetch_add(1, Ordering::Relaxed) {
            0 => Err(()),
            _ => Ok(()),
        };
        let answer = read(&store, false, |()| true, is_second).await;
        assert_eq!(answer.unwrap(), Ok(()));
    }
}
