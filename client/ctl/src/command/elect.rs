//! elect

use std::time::Duration;

use quoin_client::proto::etcdserverpb::RangeResponse;
use quoin_client::recipe::Election;
use quoin_client::{Client, Get};

use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR, describe};
use crate::flags::Flags;
use crate::output::{Printer, Reply};
use crate::stop::{Stop, canceled, release};

/// How long a leader that died keeps the leadership. etcdctl has the same.
const TTL: Duration = Duration::from_secs(60);

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let arguments = flags.arguments();
    let (name, proposal) = match (&arguments[..], flags.switch("listen")?) {
        ([name], true) => (name, None),
        ([name, proposal], false) => (name, Some(proposal.clone())),
        ([_], false) => return Err(Failure::arguments("no proposal argument but -l not set")),
        ([_, _], true) => return Err(Failure::arguments("proposal given but -l is set")),
        _ => {
            let text = "elect takes one election name argument and an optional proposal argument";
            return Err(Failure::arguments(text));
        }
    };
    let printer = connect::printer(flags)?;
    let client = connect::client(flags, Patience::Endless).await?;
    let election = Election::new(&client, &String::from_utf8_lossy(name));
    match proposal {
        Some(proposal) => campaign(&client, &election, proposal, printer).await,
        None => observe(&election, printer).await,
    }
}

/// Prints every leader and value until a signal arrives.
async fn observe(election: &Election, printer: Printer) -> Result<(), Failure> {
    let mut stop = Stop::new()?;
    let mut observer = election.observe();
    loop {
        let leader = tokio::select! {
            leader = observer.next() => leader,
            () = stop.asked() => return Ok(()),
        };
        let leader = leader.map_err(|error| {
            let text = format!("elect: observer lost ({})", describe(&error));
            Failure::new(STATUS_ERROR, text).because(&error)
        })?;
        printer.print(&Reply::Get(RangeResponse {
            header: Some(leader.header()),
            kvs: vec![leader.pair().clone()],
            ..RangeResponse::default()
        }))?;
    }
}

/// Waits to be elected, prints the key and leads until a signal arrives.
async fn campaign(
    client: &Client,
    election: &Election,
    proposal: Vec<u8>,
    printer: Printer,
) -> Result<(), Failure> {
    let lease = client.grant(TTL).await?;
    let mut keeper = client.keep_alive(lease).await?;
    let mut stop = Stop::new()?;
    let mut is_elected = false;
    let expired = || Failure::new(STATUS_ERROR, "elect: session expired");
    let lead = async {
        let leadership = election.campaign(lease, proposal).await?;
        let reply = client.get(Get::key(leadership.key().clone())).await?;
        printer.print(&Reply::Get(reply))?;
        is_elected = true;
        leadership.lost().await;
        Err(expired())
    };
    let result = tokio::select! {
        failed = lead => failed,
        _ = keeper.lost() => return Err(expired()),
        () = stop.asked() => Ok(()),
    };
    let released = release(client, lease).await;
    result?;
    match is_elected {
        true => released,
        false => Err(canceled()),
    }
}
