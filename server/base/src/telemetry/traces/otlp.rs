//! The tracer, on OpenTelemetry's SDK and its OTLP exporter.
//!
//! The SDK batches spans on a thread of its own, and drops them when its bounded queue is full, so
//! a slow or missing receiver delays no call.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant, SystemTime},
};

use opentelemetry::{
    Context, KeyValue,
    propagation::{Extractor, TextMapPropagator as _},
    trace::{Span as _, SpanBuilder, SpanKind, Status, TraceContextExt as _, TracerProvider as _},
};
use opentelemetry_otlp::WithExportConfig as _;
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    propagation::TraceContextPropagator,
    trace::{Sampler, SdkTracer, SdkTracerProvider, SpanData, SpanExporter},
};

use super::Stage;
use crate::config::TracesConfig;

/// How long a stopping member waits for the receiver.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes and exports the spans of one member.
#[derive(Debug)]
pub struct Tracer {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
    /// Calls without a `traceparent` can be sampled too.
    starts_traces: bool,
}

/// The span of a sampled call in progress.
#[derive(Debug)]
pub struct CallSpan(Context);

impl Tracer {
    /// Connects when there are spans to send. Needs a runtime.
    pub fn open(config: &TracesConfig) -> Result<Self, String> {
        let exporter = opentelemetry_otlp::SpanExporter::builder().with_tonic();
        let exporter = Reporting {
            inner: (exporter.with_endpoint(&config.endpoint).build())
                .map_err(|it| it.to_string())?,
            is_failing: AtomicBool::new(false),
        };
        let instance = KeyValue::new("service.instance.id", config.instance_id.clone());
        let resource = Resource::builder().with_service_name(config.service_name.clone());
        let sampler = Sampler::TraceIdRatioBased(config.sampled_share);
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_sampler(Sampler::ParentBased(Box::new(sampler)))
            .with_resource(resource.with_attribute(instance).build())
            .build();
        Ok(Self {
            tracer: provider.tracer("quoin"),
            provider,
            starts_traces: config.sampled_share > 0.0,
        })
    }

    /// Starts the span of a call to the method at `path`, if the call is sampled.
    pub fn begin(&self, path: &'static str, traceparent: Option<&str>) -> Option<CallSpan> {
        let parent = match traceparent {
            Some(header) => TraceContextPropagator::new().extract(&Traceparent(header)),
            None if self.starts_traces => Context::new(),
            None => return None,
        };
        let name = path.trim_start_matches('/');
        let builder = SpanBuilder::from_name(name).with_kind(SpanKind::Server);
        let mut span = builder.start_with_context(&self.tracer, &parent);
        if !span.is_recording() {
            return None;
        }
        let (service, method) = name.split_once('/').unwrap_or_default();
        span.set_attributes([
            KeyValue::new("rpc.system", "grpc"),
            KeyValue::new("rpc.service", service),
            KeyValue::new("rpc.method", method),
        ]);
        Some(CallSpan(parent.with_span(span)))
    }

    /// Ends a call with its gRPC status `code`, and with its stages and their start if known.
    pub fn end(&self, call: CallSpan, code: i32, stages: Option<(Instant, &[Stage])>) {
        if let Some((started, stages)) = stages {
            let origin = SystemTime::now() - started.elapsed();
            let mut whole = call.0.clone();
            for stage in stages {
                let start = origin + stage.offset;
                let builder = SpanBuilder::from_name(stage.name).with_start_time(start);
                let parent = if stage.is_part { &whole } else { &call.0 };
                let context = parent.with_span(builder.start_with_context(&self.tracer, parent));
                context.span().end_with_timestamp(start + stage.length);
                if !stage.is_part {
                    whole = context;
                }
            }
        }
        let span = call.0.span();
        span.set_attribute(KeyValue::new("rpc.grpc.status_code", i64::from(code)));
        if code != 0 {
            span.set_status(Status::error(""));
        }
        span.end();
    }

    /// Sends the spans that wait. Blocks, and needs the runtime to go on.
    pub fn close(&self) {
        // The exporter has logged a receiver that does not answer.
        let _ = self.provider.shutdown_with_timeout(CLOSE_TIMEOUT);
    }
}

struct Traceparent<'a>(&'a str);

impl Extractor for Traceparent<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        (key == "traceparent").then_some(self.0)
    }

    fn keys(&self) -> Vec<&str> {
        vec!["traceparent"]
    }
}

/// Logs the first of a series of failed exports, which the SDK would keep to itself.
#[derive(Debug)]
struct Reporting {
    inner: opentelemetry_otlp::SpanExporter,
    is_failing: AtomicBool,
}

impl SpanExporter for Reporting {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let result = self.inner.export(batch).await;
        let was_failing = self.is_failing.swap(result.is_err(), Ordering::Relaxed);
        if let (Err(error), false) = (&result, was_failing) {
            tracing::warn!(%error, "cannot export spans; check --distributed-tracing-address");
        }
        result
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}
