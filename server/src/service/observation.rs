//! Reports each call from the router to the load statistics, the audit log and the tracer.
//!
//! The transport drops a call whose client leaves, and its write may take effect all the same. So
//! an [`Observation`] reports from its `Drop`.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use http::Response;
use parking_lot::Mutex;
use quoin_proto::etcdserverpb::TxnRequest;
use tonic::{Code, Status};

use super::{
    Call, Context,
    audit::{self, Effect, Line},
    call::Credential,
    methods::Method,
    reply::ReplyBody,
    subject::Subject,
};
use crate::{
    config::ServerConfig,
    encryption::Keyring,
    telemetry::{
        audit::AuditLog,
        traces::{CallSpan, Stage, Tracer},
    },
    top::{Caller, Pending, Recorder},
};

/// Where calls are reported. The default keeps statistics alone.
#[derive(Debug, Default)]
pub(crate) struct Observers {
    pub(crate) top: Recorder,
    pub(crate) audit: Option<AuditLog>,
    pub(crate) tracer: Option<Tracer>,
    /// Its key is part of the member's report in `Top`.
    pub(crate) keyring: Option<Arc<Keyring>>,
}

/// What handlers learn about a call that is audited or traced.
#[derive(Debug, Default)]
pub(super) struct Notes {
    pub(super) effect: Effect,
    /// The stages, and when the first began.
    pub(super) stages: Option<(Instant, Vec<Stage>)>,
}

/// A call in progress.
pub(super) struct Observation<'a> {
    pub(super) call: Call,
    pub(super) method: &'static Method,
    context: &'a Context,
    top: Pending,
    /// Of the request and the reply.
    bytes: usize,
    line: Option<Box<Line>>,
    span: Option<Box<CallSpan>>,
    /// `None` until the call is answered; filled only if it is audited or traced.
    result: Option<Result<(), Status>>,
}

impl Observers {
    /// Opens the audit log and the tracer, if they are configured.
    ///
    /// # Errors
    /// The flag that cannot be followed, and why.
    pub(crate) fn open(
        config: &ServerConfig,
        keyring: Option<Arc<Keyring>>,
    ) -> Result<Self, String> {
        let audit = config.audit_log.as_deref().map(|path| {
            let failed = |error| format!("--audit-log: cannot open {}: {error}", path.display());
            AuditLog::open(path).map_err(failed)
        });
        let tracer = config.traces.as_ref().map(Tracer::open).transpose();
        Ok(Self {
            top: Recorder::default(),
            audit: audit.transpose()?,
            tracer: tracer.map_err(|error| format!("--enable-distributed-tracing: {error}"))?,
            keyring,
        })
    }

    /// Writes out what is queued. Blocks.
    pub(crate) fn close(&self) {
        self.audit.iter().for_each(AuditLog::close);
        self.tracer.iter().for_each(Tracer::close);
    }
}

impl<'a> Observation<'a> {
    pub(super) fn begin(context: &'a Context, method: &'static Method, mut call: Call) -> Self {
        let observers = &context.observers;
        let span = observers.tracer.as_ref().and_then(|tracer| {
            let traceparent = call.traceparent.as_ref().and_then(|it| it.to_str().ok());
            tracer.begin(method.path, traceparent).map(Box::new)
        });
        let has_notes = span.is_some() || observers.audit.is_some();
        call.notes = has_notes.then(|| Arc::new(Mutex::new(Notes::default())));
        Self {
            call,
            method,
            context,
            top: observers.top.begin(),
            bytes: 0,
            line: None,
            span,
            result: None,
        }
    }

    /// Notes the request, which took `bytes`.
    pub(super) fn request(&mut self, subject: Subject<'_>, bytes: usize) {
        self.bytes = bytes;
        subject.for_each_key(&mut |used| self.top.add_key(used.key));
        if self.context.observers.audit.is_some() {
            self.line = Some(Box::new(Line::of(self.context, self.method, subject)));
        }
    }

    /// Notes a transaction, which was decoded from `framed`.
    pub(super) fn txn(&mut self, request: &TxnRequest, framed: Bytes) {
        self.request(Subject::Txn(request), framed.len());
        if let Some(line) = &mut self.line {
            line.keep_txn(framed);
        }
    }

    pub(super) fn end(mut self, result: &Result<Response<ReplyBody>, Status>) {
        let reply = result.as_ref().ok();
        self.bytes += reply.and_then(|it| it.body().message_bytes()).unwrap_or(0);
        if self.call.notes.is_some() {
            // A generated service answers a refusal with headers alone.
            let refusal = reply.and_then(|reply| Status::from_header_map(reply.headers()));
            self.result = Some(
                result
                    .as_ref()
                    .err()
                    .cloned()
                    .or(refusal)
                    .map_or(Ok(()), Err),
            );
        }
    }
}

impl Drop for Observation<'_> {
    fn drop(&mut self) {
        let (observers, call) = (&self.context.observers, &self.call);
        (observers.top).end(&self.top, self.bytes, self.method.is_lasting(), || {
            call.caller()
        });
        let Some(notes) = &call.notes else { return };
        let notes = std::mem::take(&mut *notes.lock());
        let result = self.result.take();
        let result = result.unwrap_or_else(|| Err(Status::cancelled("the call ended unanswered")));
        if let (Some(tracer), Some(span)) = (&observers.tracer, self.span.take()) {
            let code = result.as_ref().map_or_else(Status::code, |()| Code::Ok);
            let stages = notes.stages.as_ref();
            tracer.end(
                *span,
                code as i32,
                stages.map(|(start, all)| (*start, &all[..])),
            );
        }
        let line = self.line.take().map(|line| *line).unwrap_or_default();
        audit::write(
            self.context,
            call,
            self.method.path,
            line,
            &result,
            notes.effect,
        );
    }
}

impl Call {
    /// Who made the call, as far as that is established.
    pub(super) fn caller(&self) -> Caller<'_> {
        let connection = self.connection.as_deref();
        Caller {
            address: self.remote().map(|remote| remote.ip()),
            common_name: connection.and_then(|it| it.common_name.as_deref()),
            user: match (&self.identity, &self.credential) {
                (Some(identity), _) => Some(&identity.user),
                (None, Credential::User(user)) => Some(user),
                (None, Credential::Anonymous | Credential::Token(_)) => None,
            },
        }
    }

    /// Runs `note` if the call is audited or traced.
    pub(super) fn note(&self, note: impl FnOnce(&mut Notes)) {
        if let Some(notes) = &self.notes {
            note(&mut notes.lock());
        }
    }
}
