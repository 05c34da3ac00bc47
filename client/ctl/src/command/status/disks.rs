//! Gives the members' disks work, because one that hangs shows nothing while it is idle.

use std::time::Duration;

use futures_util::future::join_all;
use quoin_client::proto::etcdserverpb::AlarmRequest;
use quoin_client::proto::quoinapipb::{LinksRequest, LinksResponse};
use quoin_client::{Client, Error};

use super::survey::{Member, Survey};

const SYNC_PAUSE_MIN: Duration = Duration::from_millis(20);

pub(super) async fn try_out(survey: &mut Survey) {
    // The entry reaches every member, and one with a full volume would stop over it.
    let has_room = |it: &Member| {
        it.listed.is_some()
            && it.answer.as_ref().and_then(|it| it.vitals().has_room()) == Some(true)
    };
    survey.are_disks_untried = survey.is_split() || !survey.members.iter().all(has_room);
    if !survey.are_disks_untried {
        join_all(survey.members.iter_mut().map(commit)).await;
        join_all(survey.members.iter_mut().map(time_sync)).await;
    }
}

async fn commit(member: &mut Member) -> Option<()> {
    let answer = member.answer.as_mut().filter(|it| it.has_quorum)?;
    let client = answer.client.as_ref()?;
    // The list of alarms goes through the log, where a change of the leader may lose it.
    let committed = match client.alarm(AlarmRequest::default()).await {
        Err(Error::Server(_)) => client.alarm(AlarmRequest::default()).await,
        committed => committed,
    };
    (answer.has_quorum, member.error) = (committed.is_ok(), committed.err());
    Some(())
}

async fn time_sync(member: &mut Member) -> Option<()> {
    let answer = member.answer.as_mut().filter(|it| it.links.is_some())?;
    match links_after_sync(answer.client.as_ref()?).await {
        Ok(links) => answer.links = Some(links),
        Err(error) => (answer.has_quorum, member.error) = (false, Some(error)),
    }
    Some(())
}

/// Asks until the sync that is under way has ended, or counts as stalled.
async fn links_after_sync(client: &Client) -> Result<LinksResponse, Error> {
    let mut before = None;
    loop {
        let links = client.links(LinksRequest {}).await?;
        let micros = links.sync_micros.unwrap_or_default();
        let time = Duration::from_micros(micros);
        if before.is_some_and(|it| time < it) || micros >= links.election_timeout_micros {
            return Ok(links);
        }
        tokio::time::sleep(*before.insert(time + SYNC_PAUSE_MIN)).await;
    }
}
