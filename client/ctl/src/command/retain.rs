//! `member retain`: shrinks a cluster to the named members.
//!
//! The member list and the members' health are read again before each removal, so an interrupted
//! run can be repeated. The leader's own quorum check still applies to each removal.

use std::fs::File;
use std::io::{self, Read};

use futures_util::future::join_all;
use quoin_client::Client;
use quoin_client::proto::etcdserverpb::{
    MemberListRequest, MemberListResponse, MemberRemoveRequest,
};

use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::one_member;
use crate::output::{Printer, Reply};

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let names = names(flags)?;
    let printer = connect::printer(flags)?;
    let previous = flags.text("previous-cluster-file");
    let must_succeed = previous.is_empty() || lists_others(previous, &names)?;
    match remove_others(flags, &printer, &names).await {
        Err(Failure { text, .. }) if !must_succeed => {
            crate::complain(&format!("Warning: {text}"));
            let text = format!("No removal is required: {previous} lists no other member");
            printer.print(&Reply::Done { text, header: None })
        }
        outcome => outcome,
    }
}

async fn remove_others(
    flags: Flags<'_>,
    printer: &Printer,
    names: &[String],
) -> Result<(), Failure> {
    let mut client = connect::client(flags, Patience::Short).await?;
    loop {
        let list = client.member_list(LINEARIZABLE).await?;
        let Some((id, retained)) = next_removal(&client, &list, names).await? else {
            let (text, header) = ("No other member is left".to_owned(), list.header);
            return printer.print(&Reply::Done { text, header });
        };
        // The given endpoint may lead to a member that leaves.
        client = retained;
        let removed = client.member_remove(MemberRemoveRequest { id }).await?;
        let (change, header, members) = ("removed from", removed.header, removed.members);
        let reply = MemberListResponse { header, members };
        printer.print(&Reply::MemberChange { id, change, reply })?;
    }
}

fn names(flags: Flags<'_>) -> Result<Vec<String>, Failure> {
    let names = flags.texts();
    if names.is_empty() || names.iter().any(String::is_empty) {
        return Err(Failure::arguments("member name not provided"));
    }
    let is_repeated = |name: &&String| names.iter().filter(|other| other == name).count() > 1;
    match names.iter().find(is_repeated) {
        Some(name) => Err(Failure::arguments(format!("{name:?} is named twice"))),
        None => Ok(names),
    }
}

/// Whether a file in the form of `--initial-cluster` has a name that is not in `names`.
/// A missing file stands for a cluster that is not deployed yet.
fn lists_others(path: &str, names: &[String]) -> Result<bool, Failure> {
    let mut text = String::new();
    match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Failure::arguments(format!("cannot read {path}: {error}"))),
        Ok(size) if size as u64 == FILE_BYTES_MAX => Err(Failure::arguments(format!(
            "{path} must be shorter than {FILE_BYTES_MAX} bytes"
        ))),
        Ok(_) => Ok(text.split(',').any(|entry| {
            let listed = entry.split_once('=').map_or(entry, |(name, _)| name);
            names.iter().all(|name| name != listed.trim())
        })),
    }
}

/// The id of the member to remove next, and a client for a retained voter.
async fn next_removal(
    client: &Client,
    list: &MemberListResponse,
    names: &[String],
) -> Result<Option<(u64, Client)>, Failure> {
    let refusal = |reason: &str| {
        Failure::new(
            STATUS_ERROR,
            format!("refusing to remove a member: {reason}"),
        )
    };
    let members = &list.members;
    let Some(mut next) = members.iter().find(|member| !names.contains(&member.name)) else {
        return Ok(None);
    };
    let is_unknown = |name: &&String| members.iter().all(|member| member.name != **name);
    if let Some(name) = names.iter().find(is_unknown) {
        let reason = format!("no started member is named {name:?}; see `member list`");
        return Err(refusal(&reason));
    }
    let cluster_id = list.header.unwrap_or_default().cluster_id;
    let voters = || members.iter().filter(|member| !member.is_learner);
    let probe = |voter| one_member::reach(client, voter, cluster_id, one_member::Proof::Quorum);
    let probes = join_all(voters().map(probe)).await;
    let mut retained = None;
    for (voter, probe) in voters().zip(probes) {
        match (names.contains(&voter.name), probe) {
            (true, Ok(client)) => retained = Some(client),
            (true, Err(Failure { text, .. })) => {
                let name = &voter.name;
                let reason = format!("{name:?} is to stay but is unhealthy ({text}); fix it first");
                return Err(refusal(&reason));
            }
            // Unhealthy voters go first, because the quorum may need the healthy ones until then.
            (false, Err(_)) => next = voter,
            (false, Ok(_)) => {}
        }
    }
    let retained = retained.ok_or_else(|| refusal("only learners would stay; name a voter"))?;
    Ok(Some((next.id, retained)))
}

const LINEARIZABLE: MemberListRequest = MemberListRequest { linearizable: true };
/// Room for hundreds of members.
const FILE_BYTES_MAX: u64 = 64 * 1024;
