//! Quoin follows an etcd in mid-upgrade, and must send nothing that its older member cannot apply.

use std::path::Path;

use quoin_proto::etcdserverpb::{AuthRoleAddRequest, AuthRoleGetRequest, auth_client::AuthClient};
use quoin_tests::cluster::{Cluster, Options, refused};
use quoin_tests::{moving, wait};

use super::load::MEMBERS_COUNT;
use crate::{Result, etcd_files::releases::Release, programs::STEP_DEADLINE};

/// `previous` is the etcd of the release before.
pub(super) async fn run(release: &Release, previous: &Path, folder: &Path) -> Result<()> {
    let mut etcd = Cluster::prepare(release.options(MEMBERS_COUNT).place(folder))?;
    etcd.set_member_binary(0, Some(previous.to_owned()))?;
    etcd.start_all()?;
    etcd.wait_ready().await?;
    let quoin = moving::start_follower(Options::new(1).place(folder), &etcd.urls()[1..]).await?;
    for role in ["first", "second"] {
        let (mut older, name) = (AuthClient::new(etcd.channel(0)?), role.to_owned());
        let added = older.role_add(AuthRoleAddRequest { name }).await;
        added.map_err(refused("a role at the older member"))?;
        let mut copy = AuthClient::new(quoin.channel(0)?);
        let is_copied = async || {
            copy.role_get(AuthRoleGetRequest { role: role.into() })
                .await
        };
        wait::until("the role's copy", STEP_DEADLINE, is_copied).await?;
    }
    Ok(())
}
