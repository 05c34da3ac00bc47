//! The leader's checks before it admits an empty managed member, the applicant.
//!
//! An applicant has a new id, so it inherits no vote or acknowledgement. The member that has its
//! peer URLs is its former self, which the leader removes only if that costs no live vote.

use futures_util::future::join_all;
use quoin_proto::etcdserverpb::Member;
use quoin_raft::transport::Transport;
use quoin_state::cluster::{Reconfiguration, ReconfigurationError};

use super::enrolment_call::{Reply, Request};

/// The changes that admit `applicant`, in order. `active` are the members that answer the leader.
pub(super) fn plan(
    applicant: &Member,
    members: &[Member],
    active: &[u64],
) -> Result<Vec<Reconfiguration>, String> {
    let shares_url = |it: &Member| {
        it.peer_urls
            .iter()
            .any(|url| applicant.peer_urls.contains(url))
    };
    let (mut changes, mut is_learner) = (Vec::new(), false);
    for member in members {
        let Member { id, name, .. } = member;
        if *id == applicant.id {
            return Ok(Vec::new());
        }
        if *name != applicant.name && !shares_url(member) {
            continue;
        }
        if active.contains(id) {
            return Err(format!(
                "member {id:x} has this name or peer URL, and still answers the leader"
            ));
        }
        if member.peer_urls != applicant.peer_urls || !(name.is_empty() || *name == applicant.name)
        {
            return Err(format!(
                "member {id:x} is {name:?} at {}, which matches this member only in part; if it \
                 is gone for good, run `quoinctl member remove {id:x}`",
                member.peer_urls.join(",")
            ));
        }
        changes.push(Reconfiguration::Remove(*id));
        is_learner = member.is_learner;
    }
    changes.push(Reconfiguration::Add {
        id: applicant.id,
        peer_urls: applicant.peer_urls.clone(),
        is_learner,
    });
    Ok(changes)
}

/// What to append to the `reason` for which a planned change was refused.
pub(super) fn advice(reason: ReconfigurationError, members: &[Member]) -> String {
    let unstarted = members
        .iter()
        .find(|it| it.name.is_empty() && !it.is_learner);
    match (reason, unstarted) {
        (ReconfigurationError::NotEnoughStarted, Some(Member { id, .. })) => format!(
            "; member {id:x} was added and has never started, so start it or run `quoinctl member \
             remove {id:x}`"
        ),
        _ => String::new(),
    }
}

/// Dials the applicant's URLs and expects the applicant itself. Otherwise a delayed request, or a
/// process with another's flags, could evict a member that is only down.
pub(super) async fn confirm_address(
    transport: &dyn Transport,
    applicant: &Member,
) -> Result<(), String> {
    let survey = Request::Survey {
        member_id: 0,
        is_founder: false,
    };
    let mut found = "another process answers there".to_owned();
    for reply in join_all(
        applicant
            .peer_urls
            .iter()
            .map(|url| survey.send(transport, url)),
    )
    .await
    {
        match reply {
            Reply::Empty { member_id, .. } if member_id == applicant.id => return Ok(()),
            Reply::Refused(reason) => found = reason,
            _ => {}
        }
    }
    Err(format!(
        "the leader does not reach this member at its peer URLs: {found}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str, url: &str) -> Member {
        Member {
            id,
            name: name.to_owned(),
            peer_urls: vec![url.to_owned()],
            ..Member::default()
        }
    }

    #[test]
    fn a_voter_that_never_started_is_named_if_it_blocks_the_admission() {
        let members = [member(1, "a", "A"), member(10, "", "B")];
        let blocked = advice(ReconfigurationError::NotEnoughStarted, &members);
        assert!(blocked.contains("`quoinctl member remove a`"), "{blocked}");
        assert_eq!(advice(ReconfigurationError::UrlInUse, &members), "");
    }

    #[test]
    fn only_a_silent_member_with_the_same_name_and_urls_is_replaced() {
        let learner = Member {
            is_learner: true,
            ..member(3, "", "C")
        };
        let members = [member(1, "a", "A"), member(2, "b", "B"), learner];
        let planned = |id, name, url| {
            let changes = plan(&member(id, name, url), &members, &[1])?;
            Ok::<_, String>(Vec::from_iter(changes.iter().map(ToString::to_string)).join("; "))
        };
        assert_eq!(planned(9, "d", "D").unwrap(), "add member 9 at D");
        assert_eq!(
            planned(9, "b", "B").unwrap(),
            "remove member 2; add member 9 at B"
        );
        assert_eq!(
            planned(9, "c", "C").unwrap(),
            "remove member 3; add learner 9 at C"
        );
        assert_eq!(planned(3, "c", "C").unwrap(), "");
        assert!(planned(9, "a", "A").unwrap_err().contains("still answers"));
        for (name, url) in [("b", "D"), ("d", "B")] {
            assert!(
                planned(9, name, url)
                    .unwrap_err()
                    .contains("member remove 2")
            );
        }
    }
}
