//! `quoinapipb.Quoin`: the calls that etcd does not have.
//!
//! History and diffs come from the index, which has every uncompacted change (`mvcc/past`). A
//! revert is one command that names two revisions; every member derives the changes and checks them
//! for conflicts at its place in the log (`apply/revert`). The leader ties revisions to its clock
//! (`cluster/time_marks`).

mod past;
mod revert;
mod top;

use quoin_proto::{quoinapipb as pb, server::quoinapipb::quoin_server::Quoin};
use tonic::{Request, Response, Status};

use crate::service::{Call, Context, status};

pub(crate) use self::top::Top;

type Answer<T> = Result<Response<T>, Status>;

/// Reads of the past and of the load, and reverts.
#[derive(Debug)]
pub(crate) struct QuoinService {
    pub(crate) context: Context,
    pub(crate) top: Top,
}

#[tonic::async_trait]
impl Quoin for QuoinService {
    async fn history(&self, request: Request<pb::HistoryRequest>) -> Answer<pb::HistoryResponse> {
        let call = Call::of(&request);
        (self.versions(&call, request.into_inner()).await).map(Response::new)
    }

    async fn diff(&self, request: Request<pb::DiffRequest>) -> Answer<pb::DiffResponse> {
        let call = Call::of(&request);
        (self.differences(&call, request.into_inner()).await).map(Response::new)
    }

    async fn revision_at(
        &self,
        request: Request<pb::RevisionAtRequest>,
    ) -> Answer<pb::RevisionAtResponse> {
        (self.marked_revision(request.get_ref().time).await).map(Response::new)
    }

    async fn revert(&self, _request: Request<pb::RevertRequest>) -> Answer<pb::RevertResponse> {
        Err(status::not_generated())
    }

    async fn list(&self, request: Request<pb::ListRequest>) -> Answer<pb::ListResponse> {
        let call = Call::of(&request);
        (self.entries(&call, request.into_inner()).await).map(Response::new)
    }

    async fn top(&self, request: Request<pb::TopRequest>) -> Answer<pb::TopResponse> {
        (self.top.of_cluster(request.into_inner()).await).map(Response::new)
    }
}

/// A request's `limit`, where 0 and anything out of range mean `max`.
fn count_within(limit: i64, max: usize) -> usize {
    let limit = usize::try_from(limit).ok();
    limit
        .filter(|limit| (1..max).contains(limit))
        .unwrap_or(max)
}
