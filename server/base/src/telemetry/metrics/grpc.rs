//! Calls by gRPC method, every method and code present from the start.
//!
//! The router asks once for the handles of each row of its method table: a call
//! then costs plain atomic additions, no label lookup.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::{Error, Histogram, HistogramVec, IntCounter, IntCounterVec};

use super::api_versions::ApiVersions;
use super::registrar::Registrar;

/// Metrics named `grpc_server_*`, and etcd's own about gRPC calls.
#[derive(Debug)]
pub struct GrpcMetrics {
    started: IntCounterVec,
    handled: IntCounterVec,
    /// The methods whose series of `handled` the next scrape creates.
    incomplete: Mutex<Vec<Arc<Handled>>>,
    received: IntCounterVec,
    sent: IntCounterVec,
    /// Only with `--metrics=extensive`.
    handling: Option<HistogramVec>,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
    unary_versions: Arc<ApiVersions>,
    stream_versions: Arc<ApiVersions>,
}

/// Which sides of a call send a stream of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallType {
    /// Neither.
    Unary,
    /// The server.
    ServerStream,
    /// Both.
    BidiStream,
}

/// The counters of one method.
#[derive(Clone, Debug)]
pub struct MethodMetrics {
    started: IntCounter,
    handled: Arc<Handled>,
    received: IntCounter,
    sent: IntCounter,
    handling: Option<Histogram>,
    /// Shared by all methods, as are the two that follow.
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
    versions: Arc<ApiVersions>,
}

/// The ended calls of one method. A series is created by its first call or the first scrape:
/// creating the 17 of every method was a sixth of the work of starting an empty member.
#[derive(Debug)]
struct Handled {
    family: IntCounterVec,
    labels: [String; 3],
    by_code: [OnceLock<IntCounter>; GRPC_CODES_COUNT],
}

impl Handled {
    fn counter(&self, code: usize) -> Option<&IntCounter> {
        let ([kind, service, name], label) = (&self.labels, *CODES.get(code)?);
        let labels = [kind.as_str(), service, name, label];
        let create = || self.family.with_label_values(&labels);
        Some(self.by_code.get(code)?.get_or_init(create))
    }
}

impl GrpcMetrics {
    pub(super) fn register(make: &Registrar<'_>, extensive: bool) -> Result<Self, Error> {
        let labels = ["grpc_type", "grpc_service", "grpc_method"];
        let with_code = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];
        let handling = extensive.then(|| {
            make.histogram_vec(
                "grpc_server_handling_seconds",
                "Time to answer a call.",
                prometheus::DEFAULT_BUCKETS.to_vec(),
                &labels,
            )
        });
        let requests = make.counter_vec(
            "etcd_server_client_requests_total",
            "Requests by the API version their client names.",
            &["type", "client_api_version"],
        )?;
        Ok(Self {
            started: make.counter_vec("grpc_server_started_total", "Calls begun.", &labels)?,
            handled: make.counter_vec("grpc_server_handled_total", "Calls ended.", &with_code)?,
            incomplete: Mutex::default(),
            received: make.counter_vec(
                "grpc_server_msg_received_total",
                "Messages received.",
                &labels,
            )?,
            sent: make.counter_vec("grpc_server_msg_sent_total", "Messages sent.", &labels)?,
            handling: handling.transpose()?,
            received_bytes: make.counter(
                "etcd_network_client_grpc_received_bytes_total",
                "Message bytes from clients, before decompression.",
            )?,
            sent_bytes: make.counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "Message bytes to clients, after compression.",
            )?,
            unary_versions: Arc::new(ApiVersions::new(&requests, "unary")),
            stream_versions: Arc::new(ApiVersions::new(&requests, "stream")),
        })
    }

    /// Creates the series of the method at `path` (`/package.Service/Method`), all zero.
    pub fn method(&self, path: &str, call_type: CallType) -> MethodMetrics {
        let path = path.trim_start_matches('/');
        let (service, name) = path.split_once('/').unwrap_or((path, ""));
        let (kind, versions) = match call_type {
            CallType::Unary => ("unary", &self.unary_versions),
            CallType::ServerStream => ("server_stream", &self.stream_versions),
            CallType::BidiStream => ("bidi_stream", &self.stream_versions),
        };
        let labels = [kind, service, name];
        let handled = Arc::new(Handled {
            family: self.handled.clone(),
            labels: labels.map(str::to_owned),
            by_code: Default::default(),
        });
        self.incomplete.lock().push(Arc::clone(&handled));
        let handling = self.handling.as_ref();
        MethodMetrics {
            started: self.started.with_label_values(&labels),
            handled,
            received: self.received.with_label_values(&labels),
            sent: self.sent.with_label_values(&labels),
            handling: handling.map(|family| family.with_label_values(&labels)),
            received_bytes: self.received_bytes.clone(),
            sent_bytes: self.sent_bytes.clone(),
            versions: Arc::clone(versions),
        }
    }

    /// Creates the series that no call has touched, so that a scrape has every code.
    pub(super) fn complete(&self) {
        for handled in self.incomplete.lock().drain(..) {
            for code in 0..GRPC_CODES_COUNT {
                handled.counter(code);
            }
        }
    }
}

impl MethodMetrics {
    /// Counts a call that begins, by its `client-api-version` header.
    pub fn started(&self, api_version: Option<&[u8]>) {
        self.started.inc();
        self.versions.count(api_version);
    }

    /// Counts a message from the client; `bytes` is its length without the prefix.
    pub fn received(&self, bytes: usize) {
        self.received.inc();
        self.received_bytes.inc_by(bytes as u64);
    }

    /// Counts a message to the client, likewise.
    pub fn sent(&self, bytes: usize) {
        self.sent.inc();
        self.sent_bytes.inc_by(bytes as u64);
    }

    /// Counts a call that ended with this status code.
    pub fn handled(&self, code: usize) {
        if let Some(counter) = self.handled.counter(code) {
            counter.inc();
        }
    }

    /// Whether handling time is exported; a call reads the clock for it only then.
    pub fn is_timed(&self) -> bool {
        self.handling.is_some()
    }

    /// Records how long a call took, if that is exported.
    pub fn observe(&self, took: Duration) {
        if let Some(histogram) = &self.handling {
            histogram.observe(took.as_secs_f64());
        }
    }
}

/// Number of gRPC status codes.
pub const GRPC_CODES_COUNT: usize = CODES.len();

/// Names of the status codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
