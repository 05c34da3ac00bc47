//! Three members of each release of etcd, with mutual TLS and users, move to Quoin under load.
//!
//! The first cut is forced while clients still use etcd. Quoin then returns to etcd, clients work
//! on both sides again, and a second cut needs no force and asks for reverse replication. Each
//! phase has a compaction and outlasts the TTL of the locks. Quoin logs in to 3.4 and 3.6 with a
//! password, and to the others with the name in its certificate.

use std::path::Path;

use quoin_proto::{
    etcdserverpb::{CompactionRequest, RangeRequest},
    quoinapipb::{
        MovePhase, MoveRequest, MoveResponse, MoveStatusRequest, MoveStatusResponse,
        move_client::MoveClient, move_request::Verb,
    },
};
use quoin_tests::{
    cluster::{Cluster, Options, refused},
    moving,
    mutual_tls::TlsFiles,
    wait,
};
use tonic::Code;

use super::{
    client::{Route, USER},
    load::{Load, MEMBERS_COUNT},
    operator::{in_folder, prepare},
};
use crate::{
    Error, Result,
    etcd_files::{
        facts::{self, Access, Facts},
        fill,
        releases::{self, Release, Releases, as_root},
        tools::Tools,
    },
    programs::{STEP_DEADLINE, Tell, same},
};

/// Revisions at which all members are compared in the end.
const REVISIONS_COMPARED: i64 = 8;

/// Runs the case on the programs in `folders`, or else in the folders of `PATH`.
///
/// # Errors
/// A release is not found, a step fails, or a history breaks a guarantee.
pub async fn run(wanted: Releases<'_>, tell: Tell<'_>) -> Result<()> {
    let case = async |release: &Release| {
        let tell = |line: &str| tell(&format!("etcd {}: {line}", release.version));
        in_folder(async |folder| Case::start(release, folder, &tell).await?.run().await).await
    };
    releases::for_each(wanted, tell, case).await
}

struct Case<'a> {
    load: Load,
    etcd: Cluster,
    quoin: Cluster,
    tools: Tools,
    tell: Tell<'a>,
}

impl<'a> Case<'a> {
    /// Fills etcd, and starts Quoin while etcd's clients run.
    async fn start(release: &Release, folder: &Path, tell: Tell<'a>) -> Result<Self> {
        let options = release
            .options(MEMBERS_COUNT)
            .tls()
            .flags(["--bcrypt-cost=4"]);
        let mut etcd = prepare(options, folder)?;
        let tls = etcd
            .tls()
            .cloned()
            .ok_or_else(|| Error::malformed("etcd", "no TLS"))?;
        let by_password = ["3.4.", "3.6."]
            .iter()
            .any(|it| release.version.starts_with(it));
        let mut quoin = prepare(
            moving::following(link(&tls, by_password), &etcd.urls()),
            folder,
        )?;
        etcd.start_all()?;
        etcd.wait_ready().await?;
        let access = Access::open(&etcd, 0)?;
        fill::short_history(&access).await?;
        let header = access.range(read("any")).await?.header.unwrap_or_default();
        let mut tools = release.tools.clone();
        tools.ctl_flags = tls.client_flags();
        fill::users(&tools, &etcd.urls())?;
        administer(
            &tools,
            &etcd,
            &[
                "user add member --no-password",
                "user grant-role member root",
                "role add load",
                "role grant-permission load --prefix readwrite load/",
                &format!("user add {USER}:{USER}"),
                &format!("user grant-role {USER} load"),
            ],
        )?;
        let mut load =
            Load::start(&etcd, header.revision, release.version.starts_with("3.4.")).await?;
        load.advance(Route::Etcd).await?;
        quoin.start_all()?;
        Ok(Self {
            load,
            etcd,
            quoin,
            tools,
            tell,
        })
    }

    async fn run(mut self) -> Result<String> {
        self.follow().await?;
        let forced_revision = self.complete(Verb::Cut, true).await?.cut_revision;
        self.work(Route::Fenced).await?;

        self.complete(Verb::Back, false).await?;
        self.load.change_over(Route::Etcd).await?;
        self.work(Route::Etcd).await?;

        self.load.change_over(Route::Quoin).await?;
        self.complete(Verb::Cut, false).await?;
        self.work(Route::Quoin).await?;
        let histories = self.load.finish(forced_revision).await?;
        self.wait_mirror().await?;
        self.compare().await?;
        self.complete(Verb::Finish, false).await?;
        Ok(format!(
            "{histories}; six members have equal keys, hashes, leases and users"
        ))
    }

    /// Works on both sides, changes etcd's users, and expects a cut to be refused.
    async fn follow(&mut self) -> Result<()> {
        self.wait_status("Quoin to follow", |it| it.phase() == MovePhase::Following)
            .await?;
        self.load.add(&self.quoin).await?;
        self.load.advance(Route::Etcd).await?;
        (self.tell)("Quoin follows, with clients on both sides");
        self.compact(&self.etcd).await?;
        self.load.set_users_changing(true);
        administer(
            &self.tools,
            &self.etcd,
            &[
                "user revoke-role reader txn-reader",
                "user add late:late",
                "user grant-role late txn-reader",
            ],
        )?;
        self.work(Route::Etcd).await?;
        self.load.set_users_changing(false);
        for verb in [Verb::Rehearse, Verb::Cut] {
            let response = self.act(verb, false).await?;
            let text = moving::findings(&response);
            let signs = [
                "OBSTACLE",
                "still has clients",
                "watch streams",
                "keepalive streams",
                "new calls",
            ];
            let named = text
                .lines()
                .filter(|line| signs.iter().all(|sign| line.contains(sign)));
            same(
                &text,
                (false, MEMBERS_COUNT),
                (response.is_done, named.count()),
            )?;
        }
        (self.tell)("the rehearsal names the clients of each member, and a cut is refused");
        self.load.advance(Route::Etcd).await
    }

    /// Lets the load run through one phase, with its changing clients on `route`.
    async fn work(&mut self, route: Route) -> Result<()> {
        self.load.advance(route).await?;
        self.load.outlast_ttl().await?;
        self.compact(&self.quoin).await?;
        self.check_permissions().await?;
        self.load.advance(route).await
    }

    async fn compact(&self, cluster: &Cluster) -> Result<()> {
        let root = as_root(cluster, 0).await?;
        let request = CompactionRequest {
            revision: self.load.watched_revision(),
            physical: false,
        };
        let reply = root.kv().compact(root.request(request)).await;
        reply.map(drop).map_err(refused("Compact"))
    }

    /// Each member of Quoin must enforce the permissions as `follow` has changed them, although
    /// it forwards writes as root.
    async fn check_permissions(&self) -> Result<()> {
        const DENIED: Option<Code> = Some(Code::PermissionDenied);
        for member in 0..MEMBERS_COUNT {
            for (user, password, key, read_and_write) in [
                ("late", "late", "large/0", (None, None)),
                ("late", "late", "txn/4", (None, DENIED)),
                ("reader", fill::READER_PASSWORD, "large/0", (DENIED, DENIED)),
                (USER, USER, "txn/4", (DENIED, DENIED)),
            ] {
                let at = Access::open(&self.quoin, member)?
                    .sign_in(user, password)
                    .await?;
                let put = fill::put(key.to_owned(), Vec::new(), 0);
                let read = at.kv().range(at.request(read(key))).await.err();
                let write = at.kv().put(at.request(put)).await.err();
                let found = (read.map(|it| it.code()), write.map(|it| it.code()));
                same(&format!("errors of {user} on {key}"), read_and_write, found)?;
            }
        }
        Ok(())
    }

    async fn compare(&self) -> Result<()> {
        let first = as_root(&self.quoin, 0).await?;
        let revisions = facts::spread(&first, REVISIONS_COMPARED).await?;
        let expected = Facts::take(&first, &revisions).await?;
        for (name, cluster) in [("etcd", &self.etcd), ("Quoin", &self.quoin)] {
            for member in 0..MEMBERS_COUNT {
                let access = as_root(cluster, member).await?;
                facts::wait_revision(&access, expected.revision).await?;
                let found = Facts::take(&access, &revisions).await?;
                expected.compare(&found, &format!("member {member} of {name}"))?;
            }
        }
        let users = |cluster: &Cluster| self.tools.users_and_roles(&[cluster.url(0)]);
        same("users and roles", users(&self.etcd)?, users(&self.quoin)?)
    }

    /// Runs a verb that must do its work. A forced one must still have found equal hashes.
    async fn complete(&self, verb: Verb, force: bool) -> Result<MoveStatusResponse> {
        let response = self.act(verb, force).await?;
        let text = moving::findings(&response);
        let is_compared = verb == Verb::Finish || text.contains("keys and history are equal");
        let what = format!("{verb:?}: {text}\n{:?}", response.status);
        same(&what, true, response.is_done && is_compared)?;
        let (manner, pause) = (
            if force { " with force" } else { "" },
            response.pause_micros / 1000,
        );
        if verb != Verb::Finish {
            (self.tell)(&format!("{verb:?}{manner} held writes for {pause} ms"));
        }
        Ok(response.status.unwrap_or_default())
    }

    async fn act(&self, verb: Verb, force: bool) -> Result<MoveResponse> {
        let root = as_root(&self.quoin, rand::random_range(0..MEMBERS_COUNT)).await?;
        let request = root.request(MoveRequest {
            force,
            ..moving::request(verb)
        });
        let request = if force {
            request
        } else {
            moving::replicating(request)
        };
        let reply = MoveClient::new(root.channel).act(request).await;
        Ok(reply.map_err(refused(verb.as_str_name()))?.into_inner())
    }

    /// Waits until etcd has the revision that Quoin has now, and none of its own.
    async fn wait_mirror(&self) -> Result<()> {
        let revision = self.wait_status("a status", |_| true).await?.revision;
        let is_over = |it: &MoveStatusResponse| it.revision - it.lag_revisions >= revision;
        let status = self.wait_status("the mirror", is_over).await?;
        let is_sound = status.way_back_until != 0 && status.stray_revisions == 0;
        same(
            &format!("the way back is open in {status:?}"),
            true,
            is_sound,
        )
    }

    async fn wait_status(
        &self,
        what: &str,
        condition: impl Fn(&MoveStatusResponse) -> bool,
    ) -> Result<MoveStatusResponse> {
        let root = as_root(&self.quoin, 0).await?;
        let mut client = MoveClient::new(root.channel.clone());
        let met = wait::until(what, STEP_DEADLINE, async || {
            match client.status(root.request(MoveStatusRequest {})).await {
                Ok(reply) if condition(reply.get_ref()) => Ok(reply.into_inner()),
                other => Err(format!("{other:?}")),
            }
        });
        met.await
    }
}

/// Quoin's options with its credentials for etcd. The members' certificate names the user
/// `member`, and the clients' names none.
fn link(tls: &TlsFiles, by_password: bool) -> Options {
    let name = if by_password { "client" } else { "member" };
    let files = tls.authority.with_file_name(name);
    let options = Options::new(MEMBERS_COUNT).tls().flags([
        format!("--follow-cacert={}", tls.authority.display()),
        format!("--follow-cert={}.crt", files.display()),
        format!("--follow-key={}.key", files.display()),
    ]);
    match by_password {
        true => options
            .flags(["--follow-user=root"])
            .variable("ETCD_FOLLOW_PASSWORD", fill::ROOT_PASSWORD),
        false => options,
    }
}

/// Runs lines of etcdctl as root.
fn administer(tools: &Tools, etcd: &Cluster, lines: &[&str]) -> Result<()> {
    lines.iter().try_for_each(|line| {
        let words: Vec<_> = line.split(' ').collect();
        tools.ctl(&[etcd.url(0)], &words).map(drop)
    })
}

fn read(key: &'static str) -> RangeRequest {
    RangeRequest {
        key: key.into(),
        ..RangeRequest::default()
    }
}
