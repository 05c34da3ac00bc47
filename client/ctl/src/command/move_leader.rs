//! move-leader

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quoin_client::proto::etcdserverpb::{MoveLeaderRequest, StatusRequest};

use crate::arguments::parse_error;
use crate::connect::{self, Patience};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::member_name::resolve;
use crate::output::Reply;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let texts = flags.texts();
    let [text] = &texts[..] else {
        return Err(Failure::arguments("move-leader command needs 1 argument"));
    };
    let as_id = u64::from_str_radix(text, 16)
        .map_err(|error| Failure::arguments(parse_error("ParseUint", text, &error)));
    let printer = connect::printer(flags)?;
    let client = connect::client(flags, Patience::Short).await?;
    let target_id = resolve(&client, text, as_id).await?;
    let ask = async |endpoint: &str| {
        let member = client.with_endpoints([endpoint])?;
        Ok::<_, Failure>((member.status(StatusRequest {}).await?, member))
    };
    let mut answers = FuturesUnordered::from_iter(client.endpoints().map(|it| ask(it)));
    let mut failure = None;
    while let Some(answer) = answers.next().await {
        // A member that is down matters only if no other one leads.
        let Ok((status, member)) = answer.map_err(|it| failure = Some(it)) else {
            continue;
        };
        let id = status.header.map_or(0, |header| header.member_id);
        if id == status.leader {
            let reply = member.move_leader(MoveLeaderRequest { target_id }).await?;
            return printer.print(&Reply::MoveLeader {
                from: id,
                to: target_id,
                reply,
            });
        }
    }
    failure.map_or(Ok(()), Err)?;
    let asked: Vec<&str> = client.endpoints().collect();
    Err(Failure::arguments(format!(
        "no leader endpoint given at [{}]",
        asked.join(" ")
    )))
}
