//! The audit log: who made a call, which arguments and writes a line has, and a file that blocks.
//!
//! `observers` has the plain cases.

mod arguments;
mod file;

use std::{fs, path::PathBuf};

use quoin_tests::{
    certificates::Authority,
    cluster::{Cluster, Options},
    conformance::{client::Metadata, endpoint::Endpoint, web},
    wait,
};
use quoin_tls::Credentials;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::caller::Caller;

/// The path of an audit log.
struct Log {
    path: PathBuf,
    folder: TempDir,
}

impl Log {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("audit");
        Self { path, folder }
    }

    /// One member that writes this log.
    fn options(&self) -> Options {
        let flag = format!("--audit-log={}", self.path.display());
        Options::new(1).flags([&flag, "--bcrypt-cost=4"])
    }

    /// Waits for the line number `index` among those with the fields of `wanted`.
    async fn line(&self, index: usize, wanted: &Value) -> Value {
        let what = format!("line {index} with {wanted}");
        let found = wait::until(&what, wait::DEADLINE, async || {
            let text = fs::read_to_string(&self.path).unwrap();
            let lines = text
                .lines()
                .filter_map(|it| serde_json::from_str::<Value>(it).ok());
            let fields = wanted.as_object().unwrap();
            let mut lines = lines.filter(|line| fields.iter().all(|(name, it)| line[name] == *it));
            lines
                .nth(index)
                .ok_or_else(|| text.chars().take(8000).collect::<String>())
        });
        found.await.unwrap()
    }
}

/// A member with mutual TLS and the console, and its port for the holder of each certificate.
async fn start_with_certificates<const N: usize>(
    log: &Log,
    names: [&str; N],
) -> (Cluster, [Endpoint; N]) {
    let authority = Authority::new(log.folder.path(), "ca").unwrap();
    let options = log
        .options()
        .flags(authority.member("member").unwrap().flags(""));
    let mut cluster = Cluster::prepare(options.flags(["--enable-console"])).unwrap();
    let address = format!("127.0.0.1:{}", cluster.member(0).unwrap().client_port);
    let listen = format!("--listen-client-urls=https://{address}");
    cluster.set_flags(0, &[&listen]).unwrap();
    cluster.start_all().unwrap();
    let process = cluster.process(0).unwrap();
    let serving = process.wait_output("serving client traffic securely", wait::DEADLINE);
    serving.await.unwrap();
    let endpoint = |name| Endpoint {
        address: address.clone(),
        tls: Some(Credentials::load(authority.client(name).unwrap().settings()).unwrap()),
        is_http2: false,
    };
    (cluster, names.map(endpoint))
}

/// Deletes a key through `target`, and returns all that comes back.
async fn delete(endpoint: &Endpoint, target: &str) -> String {
    let headers = Metadata::from([("X-Quoin-Console".to_owned(), "1".to_owned())]);
    let target = format!("{target}/kv/deleterange");
    let mut stream = web::open(endpoint, &target, &headers, None).unwrap();
    stream.send(r#"{"key":"aw=="}"#.into()).await.unwrap();
    stream.half_close();
    let mut text = String::new();
    while let Some(Ok(line)) = stream.receive().await.unwrap() {
        text += &String::from_utf8_lossy(&line);
    }
    text
}

#[tokio::test]
async fn a_json_call_has_its_certificate_in_the_line_but_not_as_its_user() {
    let log = Log::new();
    let (_cluster, [root]) = start_with_certificates(&log, ["root"]).await;
    let method = "/etcdserverpb.KV/DeleteRange";
    let targets = ["POST /console/api", "POST /v3", "WS /v3"];
    let mut wanted = json!({"method": method, "certificate": "root", "user": null});
    for (index, target) in targets.into_iter().enumerate() {
        delete(&root, target).await;
        assert_eq!(log.line(index, &wanted).await["outcome"], "ok", "{target}");
    }

    Caller::on(root.channel().unwrap()).enable_auth().await;
    wanted["outcome"] = "refused".into();
    let texts = ["user name is empty", "CommonName", "CommonName"];
    for (index, (target, text)) in targets.into_iter().zip(texts).enumerate() {
        let reply = delete(&root, target).await;
        assert!(!reply.contains("header\""), "{target}: {reply}");
        let line = log.line(index, &wanted).await;
        assert!(line["error"].as_str().unwrap().contains(text), "{line}");
    }
}

#[tokio::test]
async fn a_caller_whose_user_does_not_exist_is_refused_and_a_missing_target_is_a_failure() {
    let log = Log::new();
    let (_cluster, endpoints) = start_with_certificates(&log, ["root", "former"]).await;
    let [root, former] = endpoints.map(|it| Caller::on(it.channel().unwrap()));
    root.enable_auth().await;
    let (name, role) = (json!({"name": "other"}), json!({"role": "other"}));
    for (index, (method, request)) in [
        ("Auth.UserList", &json!({})),
        ("Auth.UserGet", &name),
        ("Auth.RoleGet", &role),
        ("Auth.UserDelete", &name),
        ("Maintenance.HashKV", &json!({})),
        (
            "Maintenance.Alarm",
            &json!({"action": "ACTIVATE", "alarm": "NOSPACE"}),
        ),
    ]
    .into_iter()
    .enumerate()
    {
        former.call(method, request.clone()).await.unwrap_err();
        let line = log.line(index, &json!({"user": "former"})).await;
        assert_eq!(line["outcome"], "refused", "{line}");
    }
    root.call("Auth.UserDelete", name).await.unwrap_err();
    let wanted = json!({"user": "root", "target_user": "other"});
    assert_eq!(log.line(0, &wanted).await["outcome"], "failed");
}

#[tokio::test]
async fn operations_without_effect_do_not_push_a_write_out_of_the_line() {
    let log = Log::new();
    let options = log.options().flags(["--max-txn-ops=400"]);
    let cluster = Cluster::start(options).await.unwrap();
    let caller = Caller::new(&cluster, 0);
    let write = json!({"request_put": {"key": "real"}});
    let never = json!([{"key": "absent", "target": "VERSION", "version": 1}]);
    let mut index = 0;
    for (count, key_bytes) in [(1, 20_000), (30, 1024), (300, 1)] {
        let delete = json!({"request_delete_range": {"key": "x".repeat(key_bytes)}});
        let deletes = vec![delete; count];
        let untaken = json!({"request_txn": {"compare": never, "success": deletes}});
        for txn in [
            json!({"compare": never, "success": deletes, "failure": [write]}),
            json!({"success": [untaken, {"request_range": {"key": "k"}}, write]}),
            json!({"success": [{"request_txn": {"success": deletes}}, write]}),
        ] {
            caller.ok("KV.Txn", txn).await;
            let line = log.line(index, &json!({"outcome": "ok"})).await;
            let keys = line["keys"].as_array().unwrap();
            assert_eq!(keys.last().unwrap()["key"], "real", "transaction {index}");
            assert!(keys.len() <= 256 && line.to_string().len() < 32 << 10);
            assert_eq!(line["keys_cut"] == true, count > 1);
            index += 1;
        }
    }
}

#[tokio::test]
async fn control_and_direction_characters_reach_the_file_as_escapes() {
    let log = Log::new();
    let cluster = Cluster::start(log.options()).await.unwrap();
    let (caller, text) = (Caller::new(&cluster, 0), "\x1b\x7f\u{9b}\u{202e}\u{2028}");
    caller.ok("KV.Put", json!({"key": text})).await;
    caller.ok("Auth.RoleAdd", json!({"name": text})).await;
    log.line(0, &json!({"role": text})).await;
    let written = fs::read(&log.path).unwrap();
    assert!(
        written
            .iter()
            .all(|byte| matches!(byte, b' '..=b'~' | b'\n'))
    );
}

#[tokio::test]
async fn the_repeated_question_of_a_promoted_cluster_has_no_line() {
    let log = Log::new();
    let cluster = Cluster::start(log.options()).await.unwrap();
    let caller = Caller::new(&cluster, 0);
    let question = json!({"cluster_id": 26, "instance": 1, "source_instance": 2});
    caller.ok("Move.Announce", question).await;
    caller.ok("Move.Announce", json!({"cluster_id": 27})).await;
    let first = log.line(0, &json!({"outcome": "ok"})).await;
    assert_eq!(first["standby_cluster"], "1b");
}
