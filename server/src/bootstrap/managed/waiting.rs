//! The reason why a process is no member, for its log and its probes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use http::StatusCode;
use parking_lot::Mutex;
use quoin_base::config::ServerConfig;
use quoin_tls::Credentials;

use crate::listener::{Bound, Options, Serving};
use crate::ops::{HttpHandler, HttpRequest, HttpResponse, text_as_is};

/// An unchanged reason is logged again after this time.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Waiting {
    /// The current reason, and when it was logged.
    reason: Mutex<(String, Instant)>,
    earlier_reason: Mutex<String>,
    /// The member was removed, and joins again only at its next start.
    pub(crate) is_retired: AtomicBool,
}

impl Waiting {
    fn new() -> Self {
        Self {
            reason: Mutex::new(("asking the peers".into(), Instant::now())),
            earlier_reason: Mutex::default(),
            is_retired: false.into(),
        }
    }

    /// Answers probes on the metrics `ports` until the caller shuts the result down.
    pub(crate) fn serve(
        config: &ServerConfig,
        credentials: Option<Credentials>,
        ports: Vec<Bound>,
    ) -> std::io::Result<(Arc<Self>, Serving)> {
        let waiting = Arc::new(Self::new());
        let serving = Serving::new(Options::from_config(config)).with_tls(credentials);
        for port in ports {
            serving.serve_http(port, Arc::clone(&waiting) as _)?;
        }
        Ok((waiting, serving))
    }

    pub(crate) fn report(&self, reason: String) {
        let mut last = self.reason.lock();
        if last.0 != reason || last.1.elapsed() >= REMINDER_INTERVAL {
            tracing::warn!(reason, "not a member; waiting");
            let (earlier, _) = std::mem::replace(&mut *last, (reason, Instant::now()));
            if earlier != last.0 {
                *self.earlier_reason.lock() = earlier;
            }
        }
    }

    /// Reports a `step`, unless that would hide the reason with which its last attempt has ended.
    pub(crate) fn report_attempt(&self, step: String) {
        if *self.earlier_reason.lock() != step {
            self.report(step);
        }
    }
}

impl HttpHandler for Waiting {
    /// A restart would not help, so the process is live. `/metrics` fails, so it counts as down.
    fn handle(&self, request: HttpRequest) -> BoxFuture<'_, HttpResponse> {
        // A supervisor that wants this member in the cluster asks so, and then restarts it.
        let is_due =
            request.uri().query() == Some("rejoin") && self.is_retired.load(Ordering::Relaxed);
        let response = match request.uri().path() {
            "/livez" if !is_due => text_as_is(StatusCode::OK, "ok\n"),
            _ => text_as_is(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("{}\n", self.reason.lock().0),
            ),
        };
        Box::pin(async { response })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_further_attempt_hides_only_a_reason_that_it_has_not_caused() {
        let waiting = Waiting::new();
        let attempt = || {
            waiting.report_attempt("reading".into());
            waiting.reason.lock().0.clone()
        };
        assert_eq!(attempt(), "reading");
        waiting.report("two timelines".into());
        assert_eq!(attempt(), "two timelines");
        waiting.report("no peer answers".into());
        assert_eq!(attempt(), "reading");
    }
}
