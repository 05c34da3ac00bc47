//! Adoption and import of directories recorded from etcd 3.4, 3.5 and 3.6.
//!
//! Each situation comes with the answers that its etcd gave (tests/testdata/older_etcds), and a
//! member that is made from it must give the same.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quoin_proto::etcdserverpb::{HashKvRequest, maintenance_client::MaintenanceClient};
use quoin_server::offline::{Changes, EtcdPlan, EtcdSource, Founder, HashCheck, adopt_etcd_data};
use quoin_tests::{
    binaries,
    cluster::{Cluster, Options},
    http, wait,
};
use serde_json::{Value, json};
use tempfile::TempDir;

const RELEASES: [&str; 3] = ["3.4", "3.5", "3.6"];
const ADOPT: &str = "--adopt-etcd-data";
/// The keys that `stopped` has in its Raft snapshot and in its log; one clears a terminal.
const V2_KEYS: &str = r#"v2 API are not moved (up to 2: "/late/\u{1b}[2J", "/network/config")"#;

/// One situation of one release, unpacked.
struct Recording {
    name: String,
    directory: PathBuf,
    _root: TempDir,
}

impl Recording {
    fn of(release: &str, situation: &str) -> Self {
        let testdata = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/older_etcds");
        let root = TempDir::new().unwrap();
        let mut tar = Command::new("tar");
        tar.arg("-xzf")
            .arg(testdata.join(format!("{release}.tar.gz")));
        tar.arg(situation).current_dir(&root);
        assert!(tar.status().unwrap().success());
        Self {
            name: format!("{release} {situation}"),
            directory: root.path().join(situation),
            _root: root,
        }
    }

    fn proof(&self, members: &[&str]) -> Result<String, String> {
        let source = |member| (self.directory.join(member), None);
        let sources: Vec<_> = members.iter().map(source).collect();
        let plan = EtcdPlan::examine(&sources, HashCheck::IfPresent, None);
        plan.unwrap().proof()
    }

    fn assert_unproven(&self, members: &[&str], reason: &str) {
        let proof = self.proof(members);
        let is_told = proof.as_ref().is_err_and(|text| text.contains(reason));
        assert!(is_told, "{} {members:?}: {proof:?}", self.name);
    }

    fn assert_not_adopted(&self, member: &str) {
        let data = format!("--data-dir={}", self.directory.join(member).display());
        let loaded = quoin_server::config::load(&[data, ADOPT.to_owned()], &[]).unwrap();
        let refusal = adopt_etcd_data(&loaded.config).unwrap_err().to_string();
        assert!(refusal.contains("has other members"), "{refusal}");
    }

    /// Imports with a proof and checks the result; returns what `import` printed.
    async fn import(&self, members: &[&str]) -> String {
        let cluster = Cluster::prepare(Options::new(1)).unwrap();
        let source = |member| format!("--from-etcd={}", self.directory.join(member).display());
        let mut import = Command::new(binaries::quoinctl().unwrap());
        import.arg("import").args(members.iter().map(source));
        let output = import.args(cluster.founding_flags(0).unwrap()).output();
        let output = output.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let is_proven = output.status.success() && text.contains("Proven");
        assert!(is_proven, "{}: {text}", self.name);
        self.check(cluster).await;
        text
    }

    /// Moves the directory of `member` to a new member that does not run yet.
    fn hand_over(&self, member: &str, flags: &[&str]) -> Cluster {
        let cluster = Cluster::prepare(Options::new(1).flags(flags)).unwrap();
        let data = &cluster.member(0).unwrap().data;
        let mut moving = Command::new("mv");
        moving.arg(self.directory.join(member).join("member"));
        fs::create_dir_all(data).unwrap();
        assert!(moving.arg(data).status().unwrap().success());
        cluster
    }

    /// Adopts and checks the result; returns the member's log.
    async fn adopt(&self, member: &str, flags: &[&str]) -> String {
        let mut cluster = self.check(self.hand_over(member, flags)).await;
        cluster.process(0).unwrap().output()
    }

    /// Starts the member, and asks it what etcd was asked.
    async fn check(&self, mut cluster: Cluster) -> Cluster {
        let answers = fs::read(self.directory.join("answers.json")).unwrap();
        let answers: Value = serde_json::from_slice(&answers).unwrap();
        let port = start(&mut cluster).await;
        let mut token = String::new();
        if let Some((name, password)) = answers["user"].as_str().and_then(|it| it.split_once(':')) {
            let anonymous = post(port, "kv/range", &json!({"key": "AA=="}), "").await;
            assert_eq!(anonymous["message"], "etcdserver: user name is empty");
            token = log_in(port, name, password).await;
        }
        // Only from 3.5 on does etcd show the permission that the role root has implicitly.
        let calls = answers["calls"].as_array().unwrap().iter();
        for call in calls.filter(|call| call["body"]["role"] != "root") {
            let path = call["path"].as_str().unwrap();
            let found = post(port, path, &call["body"], &token).await;
            let what = format!("{}: {path}", self.name);
            assert!(
                seconds_left(&found) >= seconds_left(&call["reply"]) - 120,
                "{what}"
            );
            if path == "kv/range" {
                let header = |reply: &Value, field: &str| integer(&reply["header"][field]);
                assert_eq!(
                    header(&found, "revision"),
                    header(&call["reply"], "revision")
                );
                let term = header(&call["reply"], "raft_term");
                assert!(header(&found, "raft_term") >= term, "{what}: {found}");
            }
            assert_eq!(lasting(&found), lasting(&call["reply"]), "{what}");
        }
        let mut request = tonic::Request::new(HashKvRequest { revision: 0 });
        if !token.is_empty() {
            request
                .metadata_mut()
                .insert("token", token.parse().unwrap());
        }
        let mut maintenance = MaintenanceClient::new(cluster.channel(0).unwrap());
        let hash = maintenance
            .hash_kv(request)
            .await
            .unwrap()
            .into_inner()
            .hash;
        assert_eq!(json!(hash), answers["hash"], "{}", self.name);
        cluster
    }
}

/// Returns the client port once the member is ready, which takes no login to find out.
async fn start(cluster: &mut Cluster) -> u16 {
    cluster.start_all().unwrap();
    let port = cluster.member(0).unwrap().client_port;
    let ready = async || match http::get(port, "/readyz").await {
        Ok((200, _)) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    let waited = wait::until("readiness", wait::DEADLINE, ready).await;
    assert!(waited.is_ok(), "{waited:?}: {:?}", cluster.logs());
    port
}

async fn log_in(port: u16, name: &str, password: &str) -> String {
    let login = json!({"name": name, "password": password});
    let reply = post(port, "auth/authenticate", &login, "").await;
    reply["token"].as_str().unwrap().to_owned()
}

async fn post(port: u16, path: &str, body: &Value, token: &str) -> Value {
    let (path, body) = (format!("/v3/{path}"), body.to_string());
    let (_, reply) = http::post_as(port, &path, &body, token).await.unwrap();
    serde_json::from_str(&reply).unwrap()
}

fn integer(text: &Value) -> i64 {
    text.as_str().map_or(0, |text| text.parse().unwrap())
}

fn seconds_left(reply: &Value) -> i64 {
    integer(&reply["TTL"])
}

/// A reply without what depends on the member, the time or the release's order of leases.
fn lasting(reply: &Value) -> Value {
    let mut fields = reply.as_object().unwrap().clone();
    fields.retain(|name, _| name != "header" && name != "TTL");
    if let Some(Value::Array(leases)) = fields.get_mut("leases") {
        leases.sort_by_key(|lease| integer(&lease["ID"]));
    }
    fields.into()
}

#[tokio::test]
async fn a_stopped_etcd_moves_and_the_v2_keys_that_stay_behind_are_named() {
    for release in RELEASES {
        let recording = Recording::of(release, "stopped");
        let text = recording.import(&["m1"]).await;
        let log = recording.adopt("m1", &[ADOPT]).await;
        let has_v2 = release != "3.6";
        assert_eq!(text.contains(V2_KEYS), has_v2, "{text}");
        assert_eq!(text.contains("Warning"), has_v2, "{text}");
        let mut lines = log.lines().filter(|line| line.contains(r#""warn""#));
        let is_logged = lines.any(|line| line.contains("/network/config"));
        assert_eq!(is_logged, has_v2, "{log}");
    }
}

#[tokio::test]
async fn a_killed_etcd_moves_with_every_kind_of_request_that_its_log_alone_holds() {
    for release in RELEASES {
        let recording = Recording::of(release, "killed");
        recording.import(&["m1"]).await;
        recording.adopt("m1", &[ADOPT]).await;
    }
}

#[tokio::test]
async fn a_restored_etcd_moves_whether_it_has_served_or_not() {
    for release in RELEASES {
        let recording = Recording::of(release, "restored");
        recording.import(&["m2"]).await;
        recording.adopt("m2", &[ADOPT]).await;
        Recording::of(release, "unserved").adopt("m2", &[]).await;
    }
}

#[tokio::test]
async fn promoted_learners_count_as_voters_and_a_smaller_cluster_is_warned_of() {
    for release in RELEASES {
        let recording = Recording::of(release, "learners");
        for member in ["m1", "m2", "m3"] {
            recording.assert_unproven(&[member], "1 of 3 voters");
        }
        recording.assert_not_adopted("m1");
        assert!(recording.proof(&["m1", "m3"]).is_ok());
        let text = recording.import(&["m2", "m3"]).await;
        let told = ["2 of 3 voters", "Warning: the data is of a cluster of 3"];
        assert!(told.iter().all(|it| text.contains(it)), "{text}");
    }
}

#[tokio::test]
async fn a_removed_member_is_no_witness_and_one_that_joined_by_a_snapshot_is() {
    for release in RELEASES {
        let recording = Recording::of(release, "removed");
        recording.assert_unproven(&["m1"], "1 of 4 voters");
        recording.assert_unproven(&["m1", "m2"], "1 of 3 voters");
        recording.assert_unproven(&["m4"], "1 of 3 voters");
        recording.assert_not_adopted("m1");
        recording.import(&["m1", "m3", "m4"]).await;
    }
}

#[tokio::test]
async fn a_forced_member_moves_alone_and_proves_nothing_beside_those_that_went_on() {
    for release in RELEASES {
        let recording = Recording::of(release, "forced");
        recording.assert_unproven(&["m2", "m3", "m4"], "disagree about");
        recording.assert_unproven(&["m2", "m4"], "disagree about");
        assert!(recording.proof(&["m3", "m4"]).is_ok());
        recording.adopt("m2", &[ADOPT]).await;
    }
}

#[tokio::test]
async fn a_renewal_that_only_the_log_holds_clears_the_leases_checkpoint() {
    let recording = Recording::of("3.6", "renewed");
    recording.adopt("m1", &[ADOPT]).await;
}

#[tokio::test]
async fn a_permission_that_granted_nothing_in_etcd_grants_nothing() {
    let mut cluster = Recording::of("3.4", "void").hand_over("m1", &[ADOPT]);
    let port = start(&mut cluster).await;
    let token = log_in(port, "app", "secret").await;
    let reply = post(port, "kv/range", &json!({"key": "aw=="}), &token).await;
    assert_eq!(reply["message"], "etcdserver: permission denied", "{reply}");
}

#[tokio::test]
async fn a_cluster_made_from_a_database_file_goes_on_above_its_term() {
    let recording = Recording::of("3.6", "restored");
    let cluster = Cluster::prepare(Options::new(1)).unwrap();
    let founder = Founder::from_flags(&cluster.founding_flags(0).unwrap()).unwrap();
    let file = recording.directory.join("m2/member/snap/db");
    let source = EtcdSource::open(&file, HashCheck::IfPresent).unwrap();
    source.make(founder, Changes::default()).unwrap();
    let cluster = recording.check(cluster).await;
    let port = cluster.member(0).unwrap().client_port;
    let token = log_in(port, "root", "secret").await;
    let reply = post(port, "kv/range", &json!({"key": "AA=="}), &token).await;
    // etcd was in term 2, in which a new cluster elects its first leader too.
    assert!(integer(&reply["header"]["raft_term"]) > 2, "{reply}");
}
