//! `quoinapipb.Upgrade`: the state of an upgrade, and its finalization.
//!
//! An announcement in the log tells only what a member once ran: it may have been stopped and given
//! its old binary since. So each member must also answer over its peer port.

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::future::join_all;
use quoin_base::version;
use quoin_proto::{
    etcdserverpb::Member,
    quoinapipb::{
        FinalizeRequest, FinalizeResponse, MemberRelease, UpgradeStatusRequest,
        UpgradeStatusResponse,
    },
    server::quoinapipb::upgrade_server::Upgrade,
};
use quoin_raft::ForwardError;
use quoin_state::{auth::Identity, proposal::Envelope, replica::Tag};
use quoin_store::backend::RELEASE_LEVEL;
use tonic::{Request, Response, Status};

use crate::service::{Call, Context, status};

/// Well within quoinctl's default timeout, so that the reply names a member that hangs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// A peer's version is cut to this length.
const VERSION_BYTES_MAX: usize = 64;

/// The answer to [`Tag::Release`]. Bytes: docs/formats/peer_wire.md.
pub(crate) fn own_release() -> Bytes {
    [&RELEASE_LEVEL.to_le_bytes(), version::QUOIN.as_bytes()]
        .concat()
        .into()
}

/// Why a member is not ready for the finalization.
#[derive(Debug, PartialEq, thiserror::Error)]
enum Obstacle {
    #[error("does not answer: start it with this release, or remove it")]
    Silent,
    #[error("runs an older release: upgrade it")]
    Older,
    #[error("has not finished its start: wait until it serves clients")]
    Starting,
}

/// A member's version and its obstacle. `answer` is `None` after a timeout.
fn assess(
    answer: Option<Result<Bytes, ForwardError>>,
    has_announced: bool,
) -> (String, Option<Obstacle>) {
    let mut release = match answer {
        Some(Ok(release)) => release,
        // Releases before 0.8.0 refuse the call.
        Some(Err(ForwardError::Handler(_))) => return (String::new(), Some(Obstacle::Older)),
        _ => return (String::new(), Some(Obstacle::Silent)),
    };
    let obstacle = match release.try_get_u32_le() {
        Ok(RELEASE_LEVEL..) => (!has_announced).then_some(Obstacle::Starting),
        _ => Some(Obstacle::Older),
    };
    release.truncate(VERSION_BYTES_MAX);
    (String::from_utf8_lossy(&release).into_owned(), obstacle)
}

#[derive(Debug)]
pub(crate) struct UpgradeService(pub(crate) Context);

impl UpgradeService {
    /// Passes the read barrier, and repeats the router's check on the current users. Apply checks
    /// too, but even a refused finalization in the log would stop an older release.
    async fn begin(&self, call: &Call) -> Result<Option<Identity>, Status> {
        let context = &self.0;
        context.linearize().await?;
        context.authorize(call, |it| context.auth.check_root(it))
    }

    async fn survey(&self) -> Vec<MemberRelease> {
        join_all(self.0.members().into_iter().map(|it| self.ask(it))).await
    }

    async fn ask(&self, Member { id, name, .. }: Member) -> MemberRelease {
        let context = &self.0;
        let answer = if id == context.header.member_id {
            Some(Ok(own_release()))
        } else {
            let asked = context.node.request_member(id, Tag::Release.call(&[]));
            tokio::time::timeout(ANSWER_TIMEOUT, asked).await.ok()
        };
        let (version, obstacle) = assess(answer, context.cluster.has_announced_level(id));
        let obstacle = obstacle.map(|it| it.to_string()).unwrap_or_default();
        MemberRelease {
            id,
            name,
            version,
            obstacle,
        }
    }
}

#[tonic::async_trait]
impl Upgrade for UpgradeService {
    async fn status(
        &self,
        request: Request<UpgradeStatusRequest>,
    ) -> Result<Response<UpgradeStatusResponse>, Status> {
        self.begin(&Call::of(&request)).await?;
        let members = self.survey().await;
        Ok(Response::new(UpgradeStatusResponse {
            header: Some(self.0.current_header()),
            level: self.0.backend.read().level(),
            release_level: RELEASE_LEVEL,
            members,
        }))
    }

    async fn finalize(
        &self,
        request: Request<FinalizeRequest>,
    ) -> Result<Response<FinalizeResponse>, Status> {
        let (context, call) = (&self.0, Call::of(&request));
        let command = Envelope::finalize(self.begin(&call).await?.as_ref());
        let was_finalized = context.backend.read().is_finalized();
        if !was_finalized {
            let mut unready = self.survey().await;
            unready.retain(|member| !member.obstacle.is_empty());
            if !unready.is_empty() {
                return Err(status::not_finalized(&unready));
            }
            let answer = context.proposer.submit(call.client(), command).await;
            let (reply, _times) = answer.map_err(|error| status::proposal(&error))?;
            reply.map_err(|error| status::apply(&error))?;
            tracing::info!("finalized the upgrade; no member can return to an older release");
        }
        Ok(Response::new(FinalizeResponse {
            header: Some(context.current_header()),
            level: context.backend.read().level(),
            was_finalized,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announcement_counts_only_with_an_answer_of_this_level_or_a_later_one() {
        let refusal = ForwardError::Handler("not the leader".into());
        let outage = ForwardError::Unavailable("connection refused".into());
        for (answer, obstacle) in [
            (Some(Ok(own_release())), None),
            (Some(Ok("\x09\0\0\0later".into())), None),
            (Some(Ok(Bytes::new())), Some(Obstacle::Older)),
            (Some(Err(refusal)), Some(Obstacle::Older)),
            (Some(Err(outage)), Some(Obstacle::Silent)),
            (None, Some(Obstacle::Silent)),
        ] {
            assert_eq!(assess(answer, true).1, obstacle);
        }
        let unannounced = assess(Some(Ok(own_release())), false);
        assert_eq!(
            unannounced,
            (version::QUOIN.into(), Some(Obstacle::Starting))
        );
    }
}
