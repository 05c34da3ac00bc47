//! Revert: checks the request's form and sends it through the log. `apply/revert` decides.

use std::{ops::ControlFlow, time::Instant};

use bytes::Bytes;
use quoin_base::key_range::KeyRange;
use quoin_proto::quoinapipb::{RevertRequest, RevertResponse};
use quoin_state::{
    cluster::Feature,
    proposal::{Envelope, Outcome, REVERT_BYTES_MAX, REVERT_KEYS_MAX, RequestStages, nesting},
};
use quoin_store::mvcc::{self, ReadTransaction};
use tonic::Status;

use super::QuoinService;
use crate::service::{
    Call,
    grpc::unary,
    handlers::{quota::PUT_OVERHEAD_BYTES, stored_values::is_only_voter},
    notes::Effect,
    offload::beside::{self, Lane},
    status,
};

/// The fields of a request beside its pairs and deletions that have a length.
const RANGE_FIELDS_COUNT: usize = 2;

impl QuoinService {
    /// Decodes and validates the message, off the connection's thread.
    pub(in crate::service) async fn decode_revert(framed: Bytes) -> Result<RevertRequest, Status> {
        let decode = move || {
            // Before decoding, because two bytes on the wire become a whole pair in memory.
            let mut parts = nesting::messages_in(&framed[unary::PREFIX_BYTES..]);
            if parts.nth(REVERT_KEYS_MAX + RANGE_FIELDS_COUNT).is_some() {
                return Err(status::revert_too_large());
            }
            drop(parts);
            let request = unary::decode(framed)?;
            validate(&request).map(|()| request)
        };
        beside::run(Lane::Short, decode).await?
    }

    pub(in crate::service) async fn propose_revert(
        &self,
        call: &Call,
        request: RevertRequest,
    ) -> Result<RevertResponse, Status> {
        let context = &self.context;
        context.require_feature(Feature::Revert).await?;
        // Apply checks again. This keeps a caller without permission from filling the log.
        context.authorize_read(call, &request)?;
        let sizes = request.pairs.iter().map(|it| it.key.len() + it.value.len());
        let mut parts = sizes.chain(request.deletions.iter().map(Bytes::len));
        if parts.any(|bytes| bytes > context.limits.request_bytes_max) {
            return Err(status::request_too_large());
        }
        drop(parts);
        let request = self.check_revert(request).await?;
        let (command, started) = (Envelope::revert(call.identity(), request), Instant::now());
        let answer = context.proposer.submit(call.client(), command).await;
        let (reply, times) = answer.map_err(|error| status::proposal(&error))?;
        let outcome = reply.map_err(|error| status::apply(&error))?;
        call.note(|notes| {
            notes.effect = Effect::of(&outcome);
            notes.stages = Some((
                started,
                RequestStages::of(&times, started, Instant::now()).list(),
            ));
        });
        match outcome {
            Outcome::Revert {
                revision,
                put,
                deleted,
                lease_gone,
            } => Ok(RevertResponse {
                header: Some(context.header.with_revision(revision)),
                put,
                deleted,
                lease_gone,
            }),
            other => Err(status::unexpected_outcome(&other)),
        }
    }

    /// Refuses a revert whose puts would cross the quota. Only a database that is full already
    /// raises the alarm: the room that a revert lacks may serve other writes for long. A lone voter
    /// also refuses one whose values it cannot read: see `stored_values`.
    async fn check_revert(&self, request: RevertRequest) -> Result<RevertRequest, Status> {
        let context = &self.context;
        context.check_quota(1).await?;
        let quota_bytes = context.limits.quota_bytes.unwrap_or(u64::MAX);
        let fits = |cost: usize| context.backend.charged_bytes() + (cost as u64) < quota_bytes;
        if fits(REVERT_BYTES_MAX + REVERT_KEYS_MAX * PUT_OVERHEAD_BYTES) && !is_only_voter(context)
        {
            return Ok(request);
        }
        if context.store.revision() < request.seen_revision {
            context.linearize().await?;
        }
        let store = context.store.clone();
        let measure = move || (cost(&store.read().bypassing_cache(), &request), request);
        match beside::run(Lane::Walk, measure).await? {
            // Also a future revision, which may exist at apply although nothing was checked.
            (Err(error), _) => Err(status::mvcc(&error)),
            (Ok(Some(cost_bytes)), _) if !fits(cost_bytes) => {
                tracing::warn!(
                    quota_bytes,
                    cost_bytes,
                    "refused a revert that exceeds the quota"
                );
                Err(status::no_space())
            }
            (_, request) => Ok(request),
        }
    }
}

/// What the puts of a revert cost; its deletions are free, as any others. `None` if apply will
/// refuse the revert for its size.
fn cost(view: &ReadTransaction, request: &RevertRequest) -> Result<Option<usize>, mvcc::Error> {
    if request.to_revision == 0 {
        let pairs = request.pairs.iter();
        return Ok(Some(
            pairs
                .map(|it| PUT_OVERHEAD_BYTES + it.key.len() + it.value.len())
                .sum(),
        ));
    }
    let (mut cost, mut keys_count, mut bytes) = (Some(0), 0, 0);
    let range = KeyRange::new(request.key.clone(), request.range_end.clone());
    let revisions = (request.to_revision, request.seen_revision);
    let walked = view.diff(&range, revisions, &mut |found| {
        let value = found.before.as_ref().map(|record| record.value_bytes());
        let pair_bytes = found.key.len() + value.map_or(0, <[u8]>::len);
        (keys_count, bytes) = (keys_count + 1, bytes + pair_bytes);
        if keys_count > REVERT_KEYS_MAX || bytes > REVERT_BYTES_MAX {
            cost = None;
            return ControlFlow::Break(());
        }
        if value.is_some() && !found.is_same() {
            cost = cost.map(|cost| cost + PUT_OVERHEAD_BYTES + pair_bytes);
        }
        ControlFlow::Continue(())
    });
    walked.map(|_| cost)
}

fn validate(request: &RevertRequest) -> Result<(), Status> {
    if request.key.is_empty() {
        return Err(status::empty_key());
    }
    if request.seen_revision < 1 || !(0..=request.seen_revision).contains(&request.to_revision) {
        return Err(status::invalid(
            "seen_revision begins at 1, and to_revision is not above it",
        ));
    }
    let (puts, deletions) = (request.pairs.iter().map(|it| &it.key), &request.deletions);
    let mut keys = puts.clone().chain(deletions).peekable();
    if request.to_revision != 0 && keys.peek().is_some() {
        return Err(status::invalid(
            "give either to_revision, or pairs and deletions",
        ));
    }
    let range = KeyRange::new(request.key.clone(), request.range_end.clone());
    let is_valid = keys.all(|key| range.contains(key))
        && deletions.is_sorted_by(|one, next| one < next)
        && puts.clone().is_sorted_by(|one, next| one < next)
        && puts
            .clone()
            .all(|key| deletions.binary_search(key).is_err());
    match is_valid {
        true => Ok(()),
        false => Err(status::invalid(
            "pairs and deletions must ascend, differ and be in the range",
        )),
    }
}
