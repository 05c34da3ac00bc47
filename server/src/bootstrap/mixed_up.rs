//! Whether a member was started on the directory of another one of its cluster.
//!
//! The ids in the directory decide who a member is, not the flags, as with etcd; name
//! and URLs may differ from those of an earlier start. But flags that are, name and
//! URLs, those of another member of the same cluster are no change: somebody has
//! mixed up directories, or copied one. Then there may be two processes with one id.

use quoin_base::{
    config::{ServerConfig, Url},
    hosts::Hosts,
};
use quoin_raft::{Member, Quorums};

use super::{identity::Identity, start_error::StartError, stores::Stores};

/// Refuses the directory of another member.
pub(super) fn check(
    config: &ServerConfig,
    identity: &Identity,
    stores: &Stores,
) -> Result<(), StartError> {
    let mut hosts = Hosts::system();
    let mut is_flags = |member: &Member| {
        member.name == config.name
            && Url::same_lists(&config.advertise_peer_urls, &member.peer_urls, &mut hosts)
    };
    let members = members(identity, stores);
    // Only a name shared with another member costs a lookup.
    let flags = members
        .iter()
        .find(|member| member.id != identity.member_id && is_flags(member));
    let own = members
        .iter()
        .find(|member| member.id == identity.member_id);
    match (flags, own) {
        (Some(flags), Some(own)) if !is_flags(own) => Err(StartError::OthersData {
            path: config.data_directory.display().to_string(),
            owner: format!("{} ({:x})", own.name, own.id),
            started: format!("{} ({:x})", flags.name, flags.id),
        }),
        _ => Ok(()),
    }
}

/// The members as the checkpoint has them, with published names; before the first
/// checkpoint, those of the initial cluster.
pub(super) fn members(identity: &Identity, stores: &Stores) -> Vec<Member> {
    let membership = stores.backend.recovered().membership;
    let known = membership.and_then(|encoded| Quorums::decode(&encoded).ok());
    let Some(known) = known else {
        return identity.members.clone();
    };
    let named = known.members.into_iter().map(|member| Member {
        name: stores.cluster.published_name(member.id).unwrap_or_default(),
        ..member
    });
    named.collect()
}
