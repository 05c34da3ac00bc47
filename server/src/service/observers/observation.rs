//! Reports each call from the router to the load statistics, the audit log and the tracer.
//!
//! The transport drops a call whose client leaves, and its write may take effect all the same. So
//! an [`Observation`] reports from its `Drop`.

use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use parking_lot::Mutex;
use quoin_base::telemetry::traces::CallSpan;
use quoin_proto::etcdserverpb::TxnRequest;
use quoin_state::top::{Caller, Pending};
use tonic::{Code, Status};

use super::{
    audit::{self, Line},
    sinks::Observed,
    subject::Subject,
};
use crate::service::{
    Call, call::Credential, grpc::reply::ReplyBody, methods::Method, notes::Notes,
};

/// A call in progress.
pub(crate) struct Observation<'a> {
    pub(crate) call: Call,
    pub(crate) method: &'static Method,
    member: Observed<'a>,
    top: Pending,
    /// Of the request and the reply.
    bytes: usize,
    line: Option<Box<Line>>,
    span: Option<Box<CallSpan>>,
    /// `None` until the call is answered; filled only if it is audited or traced.
    result: Option<Result<(), Status>>,
}

impl<'a> Observation<'a> {
    pub(crate) fn begin(member: Observed<'a>, method: &'static Method, mut call: Call) -> Self {
        let observers = &member.observers;
        let span = observers.tracer.as_ref().and_then(|tracer| {
            let traceparent = call.traceparent.as_ref().and_then(|it| it.to_str().ok());
            tracer.begin(method.path, traceparent).map(Box::new)
        });
        let has_notes = span.is_some() || observers.audit.is_some();
        call.notes = has_notes.then(|| Arc::new(Mutex::new(Notes::default())));
        Self {
            call,
            method,
            member,
            top: observers.top.begin(),
            bytes: 0,
            line: None,
            span,
            result: None,
        }
    }

    /// Notes the request, which took `bytes`.
    pub(crate) fn request(&mut self, subject: Subject<'_>, bytes: usize) {
        self.bytes = bytes;
        subject.for_each_key(&mut |used| self.top.add_key(used.key));
        if self.member.observers.audit.is_some() {
            self.line = Some(Box::new(Line::of(self.member, self.method, subject)));
        }
    }

    /// Notes a transaction, which was decoded from `framed`.
    pub(crate) fn txn(&mut self, request: &TxnRequest, framed: Bytes) {
        self.request(Subject::Txn(request), framed.len());
        if let Some(line) = &mut self.line {
            line.keep_txn(framed);
        }
    }

    pub(crate) fn end(mut self, result: &Result<Response<ReplyBody>, Status>) {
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
        let (observers, call) = (&self.member.observers, &self.call);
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
            self.member,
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
    pub(crate) fn note(&self, note: impl FnOnce(&mut Notes)) {
        if let Some(notes) = &self.notes {
            note(&mut notes.lock());
        }
    }
}
