//! Tests of the connection that calls to the source share.

use std::io;

use bytes::Bytes;

use super::*;
use crate::Wire;

/// Counts the dials, and refuses each.
#[derive(Debug, Default)]
struct Stopped(AtomicU64);

impl Dial for Stopped {
    fn connect(&self, _endpoint: usize) -> BoxFuture<'_, io::Result<Box<dyn Wire>>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }

    fn metrics(&self, _endpoint: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }
}

#[tokio::test(start_paused = true)]
async fn calls_share_a_failed_dial_but_a_command_dials_anew() {
    let dial = Arc::new(Stopped::default());
    let source = Source {
        endpoints: vec!["http://source:2379".to_owned()],
        dial: Arc::clone(&dial) as _,
        login: None,
        scratch: PathBuf::new(),
        key_file: None,
        reserve_bytes: 0,
        spool_bytes: 1,
        batch_bytes: 1,
        backlog_revisions_max: 1,
        request_bytes_max: 1,
        admits_more: false,
        requires_auth: false,
    };
    let link = Link::new(source, 1, Moving::default());
    link.shared().await.unwrap_err();
    link.shared().await.unwrap_err();
    assert_eq!(dial.0.load(Ordering::Relaxed), 1);
    link.shared_now().await.unwrap_err();
    assert_eq!(dial.0.load(Ordering::Relaxed), 2);
}
