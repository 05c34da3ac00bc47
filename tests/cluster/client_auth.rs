//! The client crate and quoinctl with users, tokens and elections.

use std::{
    fs,
    io::{BufRead, BufReader},
    process::Child,
    time::Duration,
};

use quoin_client::{
    Client, Config, Error, Permission, Put, ServerErrorKind,
    proto::etcdserverpb::AuthEnableRequest,
    recipe::{Election, Observer},
};
use quoin_tests::{
    cluster::{Cluster, Options},
    wait,
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::timeout;

use crate::client_tls::{command, finish, succeed};

async fn start(flags: &[&str]) -> Cluster {
    let options = Options::new(1).flags(["--bcrypt-cost=4"]).flags(flags);
    Cluster::start(options).await.unwrap()
}

fn user(cluster: &Cluster, name: &str) -> Client {
    let builder = Client::builder(Config::new(cluster.urls()));
    builder.user(name, "secret").build().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn calls_watchers_and_leases_outlive_their_tokens() {
    let key = tempfile::NamedTempFile::new().unwrap();
    fs::write(&key, [b'k'; 32]).unwrap();
    let jwt = format!(
        "--auth-token=jwt,sign-method=HS256,priv-key={}",
        key.path().display()
    );
    for tokens in ["--auth-token=simple", &jwt] {
        let mut cluster = start(&[tokens]).await;
        let (root, app) = (user(&cluster, "root"), user(&cluster, "app"));
        let mut watcher = app.watch("app/a").await.unwrap();
        let lease = app.grant(Duration::from_secs(60)).await.unwrap();
        for name in ["root", "app"] {
            root.add_user(name, Some("secret")).await.unwrap();
            root.add_role(name).await.unwrap();
            root.grant_role(name, name).await.unwrap();
        }
        let own = Permission::prefix("app/").read_write();
        root.grant_permission("app", own.clone()).await.unwrap();

        for change in ["enable", "new role", "restart"] {
            match change {
                "enable" => drop(root.auth_enable(AuthEnableRequest {}).await.unwrap()),
                // JSON web tokens become stale.
                "new role" => root.add_role("other").await.unwrap(),
                // Simple tokens are lost.
                _ => {
                    cluster.kill_all().unwrap();
                    cluster.start_all().unwrap();
                }
            }
            app.keep_alive_once(lease).await.unwrap();
            root.put(Put::new("app/a", change)).await.unwrap();
            let response = timeout(wait::DEADLINE, watcher.next()).await.unwrap();
            let events = response.unwrap().unwrap().events;
            assert_eq!(events[0].kv.as_ref().unwrap().value, change, "{tokens}");
        }

        root.add_role("third").await.unwrap();
        let streamed = app.get_stream("app/a").await.unwrap().collect().await;
        assert_eq!(streamed.unwrap().count, 1);
        root.revoke_permission("app", own).await.unwrap();
        root.put(Put::new("app/a", "hidden")).await.unwrap();
        let ended = timeout(wait::DEADLINE, watcher.next()).await.unwrap();
        for error in [
            ended.unwrap().unwrap_err(),
            app.get("app/a").await.unwrap_err(),
        ] {
            assert_eq!(error.server_kind(), Some(ServerErrorKind::PermissionDenied));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn quoinctl_manages_users_and_prompts_for_passwords() {
    let cluster = start(&[]).await;
    let asked = "Password of root: \nType password of root again for confirmation: \n";
    let created = format!("{asked}User root created\n");
    let failed = "etcdserver: authentication failed, invalid user ID or password";
    let role = "Role r\nKV Read:\n\t[a/, a0) (prefix a/)\nKV Write:\n\t[a/, a0) (prefix a/)\n";
    let detail = format!("User: u\n\n{role}");
    for (line, input, status, output, error) in [
        (
            "user add root",
            "a\nb\n",
            128,
            asked,
            "given passwords are different",
        ),
        ("user add root", "pw\npw\n", 0, &created, ""),
        (
            "user add u --interactive=false",
            "up\n",
            0,
            "User u created\n",
            "",
        ),
        ("role add r", "", 0, "Role r created\n", ""),
        (
            "role grant-permission r readwrite a/ --prefix",
            "",
            0,
            "Role r updated\n",
            "",
        ),
        (
            "user grant-role u r",
            "",
            0,
            "Role r is granted to user u\n",
            "",
        ),
        ("auth enable", "", 0, "Authentication Enabled\n", ""),
        ("get a/1", "", 1, "", "etcdserver: user name is empty"),
        ("--user=u:wrong get a/1", "", 2, "", failed),
        (
            "--auth-jwt-token=none get a/1",
            "",
            1,
            "",
            "etcdserver: invalid auth token",
        ),
        ("--user=u put a/1 value", "up\n", 0, "Password: \nOK\n", ""),
        ("--user=u --password=up get a/1", "", 0, "a/1\nvalue\n", ""),
        (
            "--user=u:up get b",
            "",
            1,
            "",
            "etcdserver: permission denied",
        ),
        ("--user=u:up user get u --detail", "", 0, &detail, ""),
        ("--user=u:up lock a/lock echo held", "", 0, "held\n", ""),
        (
            "--user=root:pw auth disable",
            "",
            0,
            "Authentication Disabled\n",
            "",
        ),
    ] {
        let line = format!(
            "--endpoints={} --command-timeout=30s {line}",
            cluster.url(0)
        );
        let errors = match error {
            "" => String::new(),
            error => format!("Error: {error}\n"),
        };
        let expected = (status, output.to_owned(), errors);
        assert_eq!(finish(&mut command(&line), input), expected, "{line}");
    }
    let line = format!("--endpoints={} user list", cluster.url(0));
    assert_eq!(succeed(&mut command(&line)), "root\nu\n");
}

/// A running quoinctl, killed when dropped.
struct Running(Child);

impl Running {
    fn start(cluster: &Cluster, line: &str) -> Self {
        Self(
            command(&format!("--endpoints={} {line}", cluster.url(0)))
                .spawn()
                .unwrap(),
        )
    }

    /// The value of the next pair that it prints.
    fn next_value(&mut self) -> String {
        let output = BufReader::with_capacity(1, self.0.stdout.as_mut().unwrap());
        output.lines().nth(1).unwrap().unwrap()
    }

    fn interrupt(mut self) -> Option<i32> {
        kill_process(Pid::from_child(&self.0), Signal::INT).unwrap();
        self.0.wait().unwrap().code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn next_value(observer: &mut Observer) -> String {
    let leader = timeout(wait::DEADLINE, observer.next()).await.unwrap();
    String::from_utf8(leader.unwrap().value().to_vec()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_crate_and_quoinctl_take_turns_in_one_election() {
    let cluster = start(&[]).await;
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    let election = Election::new(&client, "chair");
    let mut observer = election.observe();
    assert!(election.leader().await.unwrap().is_none());
    // The observer starts without a leader, and survives being cancelled.
    timeout(Duration::from_millis(100), observer.next())
        .await
        .unwrap_err();

    let lease = client.grant(Duration::from_secs(600)).await.unwrap();
    let first = election.campaign(lease, "one").await.unwrap();
    assert_eq!(*first.key(), format!("chair/{lease:x}"));
    assert_eq!(next_value(&mut observer).await, "one");
    let mut listener = Running::start(&cluster, "elect -l chair");
    assert_eq!(listener.next_value(), "one");
    let mut rival = Running::start(&cluster, "elect chair rival");
    let joined = wait::until("a second candidate", wait::DEADLINE, async || {
        let count = client
            .get(quoin_client::Get::prefix("chair/"))
            .await
            .unwrap()
            .count;
        if count == 2 { Ok(()) } else { Err(count) }
    });
    joined.await.unwrap();

    first.proclaim("two").await.unwrap();
    let again = election.campaign(lease, "three").await.unwrap();
    assert_eq!(again.create_revision(), first.create_revision());
    first.resign().await.unwrap();
    assert_eq!(rival.next_value(), "rival");
    for value in ["two", "three", "rival"] {
        assert_eq!(next_value(&mut observer).await, value);
        assert_eq!(listener.next_value(), value);
    }
    assert!(matches!(
        first.proclaim("late").await,
        Err(Error::NotElected)
    ));
    assert_eq!(election.leader().await.unwrap().unwrap().value(), "rival");

    assert_eq!(
        (rival.interrupt(), listener.interrupt()),
        (Some(0), Some(0))
    );
    assert!(election.leader().await.unwrap().is_none());
}
