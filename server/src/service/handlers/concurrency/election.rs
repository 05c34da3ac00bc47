//! `v3electionpb.Election`: the head of a queue leads, and its value is its proclamation.

use std::collections::VecDeque;

use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use quoin_proto::{
    mvccpb::event::EventType,
    server::v3electionpb::election_server::Election,
    v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse,
        ProclaimRequest, ProclaimResponse, ResignRequest, ResignResponse,
    },
};
use tonic::{Request, Response, Status};

use super::{
    ConcurrencyService,
    queue::{Changes, Queue, Ticket},
    respond,
};
use crate::service::{Loopback, status};

#[tonic::async_trait]
impl Election for ConcurrencyService {
    /// A candidate whose lease expired while it waited gets an error. etcd tells it that it
    /// leads, although its successor is told the same.
    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let elected = async {
            let (client, CampaignRequest { name, lease, value }) = self.open(request).await?;
            let queue = Queue::new(client, &name);
            let acquired = queue.acquire(self.router.tasks(), lease, Some(value));
            let acquired = acquired.await?.ok_or_else(status::election_not_leader)?;
            Ok(CampaignResponse {
                header: acquired.joined,
                leader: Some(LeaderKey {
                    name,
                    key: acquired.ticket.key,
                    rev: acquired.ticket.revision,
                    lease: acquired.ticket.lease,
                }),
            })
        };
        respond(elected.await)
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let proclaimed = async {
            let (client, ProclaimRequest { leader, value }) = self.open(request).await?;
            let (queue, mut ticket) = resume(client, leader)?;
            // Without a lease the key would outlive its leader.
            ticket.lease = queue.lease_or_default(ticket.lease).await?;
            let response = queue.update(&ticket, value).await?;
            let header = response.header;
            let response = response.succeeded.then_some(ProclaimResponse { header });
            response.ok_or_else(status::election_not_leader)
        };
        respond(proclaimed.await)
    }

    async fn leader(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<LeaderResponse>, Status> {
        let found = async {
            let (client, LeaderRequest { name }) = self.open(request).await?;
            let mut head = Queue::new(client, &name).head().await?;
            Ok(LeaderResponse {
                header: head.header,
                kv: Some(head.kvs.pop().ok_or_else(status::election_no_leader)?),
            })
        };
        respond(found.await)
    }

    type ObserveStream = BoxStream<'static, Result<LeaderResponse, Status>>;

    /// A failure ends the stream with its cause. etcd ends it as if nothing were wrong.
    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let opened = self.open(request).await;
        respond(opened.map(|(client, LeaderRequest { name })| {
            let observer = Observer {
                queue: Queue::new(client, &name),
                leader: None,
                pending: VecDeque::new(),
            };
            let leaders = stream::try_unfold(observer, |mut observer| async move {
                Ok(Some((observer.next().await?, observer)))
            });
            leaders.map_err(|error| status::unknown(&error)).boxed()
        }))
    }

    async fn resign(
        &self,
        request: Request<ResignRequest>,
    ) -> Result<Response<ResignResponse>, Status> {
        let resigned = async {
            let (client, ResignRequest { leader }) = self.open(request).await?;
            let (queue, ticket) = resume(client, leader)?;
            let header = queue.resign(&ticket).await?.header;
            Ok(ResignResponse { header })
        };
        respond(resigned.await)
    }
}

/// The queue and the ticket that an earlier campaign returned.
fn resume(client: Loopback, leader: Option<LeaderKey>) -> Result<(Queue, Ticket), Status> {
    let leader = leader.ok_or_else(status::leader_key_missing)?;
    let ticket = Ticket {
        key: leader.key,
        revision: leader.rev,
        lease: leader.lease,
    };
    Ok((Queue::new(client, &leader.name), ticket))
}

/// Follows the leader of an election and its proclamations.
struct Observer {
    queue: Queue,
    /// Watch on the current leader's key; `None` while the leader has to be looked up.
    leader: Option<Changes>,
    /// Responses not sent yet: at most the events of one watch response.
    pending: VecDeque<LeaderResponse>,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            if let Some(response) = self.pending.pop_front() {
                return Ok(response);
            }
            match self.leader.take() {
                Some(changes) => self.follow(changes).await?,
                None => self.find_leader().await?,
            }
        }
    }

    /// Reads the leader and starts to watch its key, or waits for a first candidate.
    async fn find_leader(&mut self) -> Result<(), Status> {
        let mut head = self.queue.head().await?;
        let (mut header, mut leader) = (head.header, head.kvs.pop());
        if leader.is_none() {
            // The queue is empty, so its next event creates the key of a leader.
            let mut changes = self.queue.changes(None, header).await?;
            let Some((at, events)) = changes.next().await? else {
                return Ok(());
            };
            (header, leader) = (at, events.into_iter().find_map(|event| event.kv));
            if let (Some(header), Some(leader)) = (&mut header, &leader) {
                header.revision = leader.mod_revision;
            }
        }
        if let Some(leader) = leader {
            let changes = self.queue.changes(Some(leader.key.clone()), header);
            self.leader = Some(changes.await?);
            let kv = Some(leader);
            self.pending.push_back(LeaderResponse { header, kv });
        }
        Ok(())
    }

    /// Queues the leader's next proclamations; keeps the watch unless its key was deleted.
    async fn follow(&mut self, mut changes: Changes) -> Result<(), Status> {
        let Some((header, events)) = changes.next().await? else {
            return Ok(());
        };
        for event in events {
            if event.r#type() == EventType::Delete {
                return Ok(());
            }
            let kv = event.kv;
            self.pending.push_back(LeaderResponse { header, kv });
        }
        self.leader = Some(changes);
        Ok(())
    }
}
