//! History, revert, listing, load, links and upgrades. Quoin only: etcd answers `Unimplemented`.
//!
//! `proto/definitions/quoin.proto` documents the messages.

use quoin_proto::quoinapipb::ancestry_client::AncestryClient;
use quoin_proto::quoinapipb::quoin_client::QuoinClient;
use quoin_proto::quoinapipb::topology_client::TopologyClient;
use quoin_proto::quoinapipb::upgrade_client::UpgradeClient;
use quoin_proto::quoinapipb::{
    AncestryRequest, AncestryResponse, DiffRequest, DiffResponse, FinalizeRequest,
    FinalizeResponse, HistoryPoint, HistoryRequest, HistoryResponse, LinksRequest, LinksResponse,
    ListRequest, ListResponse, Relation, RevertRequest, RevertResponse, RevisionAtRequest,
    RevisionAtResponse, TopRequest, TopResponse, UpgradeStatusRequest, UpgradeStatusResponse,
};

use super::call::{calls, send};
use crate::{Client, Error, retry::Repeat};

calls! { QuoinClient:
    /// The revision that the store had at a time, to about a second.
    Always revision_at = revision_at(RevisionAtRequest) -> RevisionAtResponse;
    /// The load of the whole cluster, whatever the namespace of this client.
    Always top = top(TopRequest) -> TopResponse;
}

calls! { TopologyClient:
    /// The round trips, sync time and leader priority of the member that answers; it needs no
    /// leader. To ask a certain member, use [`Client::with_endpoints`].
    Always links = links(LinksRequest) -> LinksResponse;
}

calls! { UpgradeClient:
    /// Whether the cluster's upgrade is finalized, and which members are not ready for that.
    Always upgrade_status = status(UpgradeStatusRequest) -> UpgradeStatusResponse;
    /// Turns on the formats of the members' release. No member can return to an older one then.
    Idempotent finalize_upgrade = finalize(FinalizeRequest) -> FinalizeResponse;
}

calls! { AncestryClient:
    /// Whether a point is in the cluster's history, and the cluster's timelines in its archive.
    Always check_ancestry = check(AncestryRequest) -> AncestryResponse;
}

impl Client {
    /// How `point` relates to the cluster's history, and the cluster's present point if it has one.
    ///
    /// # Errors
    /// As [`Self::check_ancestry`].
    pub async fn locate(
        &self,
        point: Option<HistoryPoint>,
    ) -> Result<(Relation, Option<HistoryPoint>), Error> {
        let keys = [quoin_proto::POINT_KEY, quoin_proto::POINT_INDEX_KEY];
        let (relation, [text, index]) = self.check_with(point, keys).await?;
        let index = index.and_then(|it| it.parse().ok()).unwrap_or(0);
        let point = text.as_deref().and_then(quoin_proto::parse_point);
        Ok((relation, point.map(|it| HistoryPoint { index, ..it })))
    }

    /// The timeline and the points up to which a standby has copied its source, also after its
    /// promotion. The timeline is `-` if the source had no archive. `None` before 0.12.15.
    ///
    /// # Errors
    /// As [`Self::check_ancestry`].
    #[doc(hidden)]
    pub async fn followed(&self) -> Result<Option<(String, Vec<HistoryPoint>)>, Error> {
        let (_, [text]) = self.check_with(None, [quoin_proto::FOLLOWED_KEY]).await?;
        Ok(text.as_deref().and_then(parse_source))
    }

    /// The timelines from which the cluster was restored or recovered, with points of their
    /// histories. Those that were recorded before 0.12.16 are left out.
    ///
    /// # Errors
    /// As [`Self::check_ancestry`].
    #[doc(hidden)]
    pub async fn restored_from(&self) -> Result<Vec<(String, Vec<HistoryPoint>)>, Error> {
        let (_, [text]) = self.check_with(None, [quoin_proto::SOURCES_KEY]).await?;
        let sources = text.iter().flat_map(|it| it.split(','));
        Ok(sources.filter_map(parse_source).collect())
    }

    /// The relation of `point`, and the reply's metadata under `keys`.
    async fn check_with<const N: usize>(
        &self,
        point: Option<HistoryPoint>,
        keys: [&'static str; N],
    ) -> Result<(Relation, [Option<String>; N]), Error> {
        let check = |channel, request: tonic::Request<AncestryRequest>| async move {
            let reply = AncestryClient::new(channel).check(request).await?;
            let texts = keys.map(|key| Some(reply.metadata().get(key)?.to_str().ok()?.to_owned()));
            Ok(reply.map(|it| (it.relation(), texts)))
        };
        let request = AncestryRequest { point };
        self.core
            .unary(Repeat::Always, self.timeout, request, check)
            .await
    }

    /// One page of the changes of a key, newest first.
    ///
    /// # Errors
    /// The member's refusal, or that none could be asked.
    pub async fn history(&self, request: HistoryRequest) -> Result<HistoryResponse, Error> {
        let reply = send!(
            self,
            Always,
            QuoinClient::history,
            self.namespace.enter(request)
        );
        Ok(self.namespace.leave(reply.await?))
    }

    /// One page of the keys that differ between two revisions.
    ///
    /// # Errors
    /// A revision is compacted or in the future, or as [`Self::history`].
    pub async fn diff(&self, request: DiffRequest) -> Result<DiffResponse, Error> {
        let reply = send!(
            self,
            Always,
            QuoinClient::diff,
            self.namespace.enter(request)
        );
        Ok(self.namespace.leave(reply.await?))
    }

    /// One page of the keys and longer prefixes below a prefix.
    ///
    /// # Errors
    /// As [`Self::history`].
    pub async fn list(&self, request: ListRequest) -> Result<ListResponse, Error> {
        let reply = send!(
            self,
            Always,
            QuoinClient::list,
            self.namespace.enter(request)
        );
        Ok(self.namespace.leave(reply.await?))
    }

    /// Gives keys their earlier values, in one revision. After an error that leaves the outcome
    /// open, the same request can be sent again: it is refused if the first one changed a key.
    ///
    /// # Errors
    /// A key has changed since `seen_revision`, or as [`Self::diff`].
    pub async fn revert(&self, request: RevertRequest) -> Result<RevertResponse, Error> {
        send!(
            self,
            IfNotExecuted,
            QuoinClient::revert,
            self.namespace.enter(request)
        )
        .await
    }
}

fn parse_source(text: &str) -> Option<(String, Vec<HistoryPoint>)> {
    let (timeline, points) = text.split_once(' ')?;
    let points = points.split(' ').map(quoin_proto::parse_point);
    Some((timeline.to_owned(), points.collect::<Option<_>>()?))
}
