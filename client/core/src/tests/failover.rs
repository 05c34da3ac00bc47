//! The search for a member that serves, and what errors say about a write.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tonic::Status;

use super::fake::{Cluster, Member, client_of_first, closed_endpoint};
use crate::connection::Standing;
use crate::retry::Repeat;
use crate::{Client, Config, Credentials, Error, Notice, ServerErrorKind};

/// Longer than any test takes.
const PATIENCE: Duration = Duration::from_secs(30);

/// A client whose first connection goes to the first member, through a load balancer.
async fn behind_one_address() -> (Arc<Cluster>, [Member; 2], Client) {
    let cluster = Cluster::new();
    let members = [Member::start(&cluster).await, Member::start(&cluster).await];
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = Config::new([listener.local_addr().unwrap().to_string()]);
    config.request_timeout = None;
    let [first, second] = [members[0].address, members[1].address];
    tokio::spawn(async move {
        for address in [first, first, second].into_iter().cycle() {
            let (mut near, _) = listener.accept().await.unwrap();
            let mut far = TcpStream::connect(address).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut near, &mut far).await });
        }
    });
    let client = Client::new(config).unwrap();
    client.get("a").await.unwrap();
    (cluster, members, client)
}

#[tokio::test]
async fn a_caller_that_drops_every_call_still_gets_another_member() {
    let (_cluster, members, client) = behind_one_address().await;
    members[0].hangs.send_replace(true);
    let impatient = async {
        while timeout(Duration::from_millis(100), client.get("a"))
            .await
            .is_err()
        {}
    };
    timeout(PATIENCE, impatient).await.unwrap();
}

#[tokio::test]
async fn a_read_that_waits_moves_and_a_write_that_waits_is_not_sent_again() {
    let (cluster, members, client) = behind_one_address().await;
    members[0].hangs.send_replace(true);
    let read = async {
        timeout(PATIENCE, client.get("a")).await.unwrap().unwrap();
        assert_eq!(cluster.writes_count(), 0);
        members[0].hangs.send_replace(false);
    };
    tokio::join!(client.put(("a", "1")), read).0.unwrap();
    assert_eq!(cluster.writes_count(), 1);
}

#[tokio::test]
async fn an_idle_watcher_leaves_a_member_that_hangs() {
    let (cluster, members, client) = behind_one_address().await;
    let mut watcher = client.watch("a").await.unwrap();
    let first = client.core.balancer.connection().await.unwrap();
    members[0].hangs.send_replace(true);
    timeout(PATIENCE, first.left()).await.unwrap();
    cluster.put("a", "1");
    assert_eq!(watcher.next().await.unwrap().unwrap().events.len(), 1);
}

#[tokio::test]
async fn a_write_is_kept_from_a_doubted_member_and_its_error_says_so() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    let connection = client.core.balancer.connection().await.unwrap();
    let hasty = client.with_timeout(Duration::from_millis(50));
    member.hangs.send_replace(true);
    assert!(
        !hasty
            .put(("a", "1"))
            .await
            .unwrap_err()
            .certainly_not_executed()
    );
    connection.until(|it| !Standing::is_settled(it)).await;
    assert!(
        hasty
            .put(("b", "1"))
            .await
            .unwrap_err()
            .certainly_not_executed()
    );
    member.hangs.send_replace(false);
    client.put(("c", "1")).await.unwrap();
    assert_eq!(client.get("b").await.unwrap().count, 0);
}

#[tokio::test]
async fn no_write_goes_to_a_port_that_is_open_and_silent() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = silent.local_addr().unwrap().to_string();
    let client = client_of_first(&Config::new([silent.clone(), member.endpoint()]));
    client.put(("a", "1")).await.unwrap();
    let alone = client
        .with_endpoints([silent])
        .unwrap()
        .with_timeout(Duration::from_millis(1500));
    assert!(
        alone
            .put(("a", "2"))
            .await
            .unwrap_err()
            .certainly_not_executed()
    );
}

#[tokio::test]
async fn a_write_is_repeated_exactly_if_the_server_has_turned_it_away() {
    // Stream 1 is the write. GOAWAY has a last stream and a code; RST_STREAM has a code.
    let go_away = |last, code| vec![0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, last, 0, 0, 0, code];
    let reset = |code| vec![0, 0, 4, 3, 0, 0, 0, 0, 1, 0, 0, 0, code];
    for (frame, is_repeated) in [
        (go_away(0, 0), true),
        (go_away(1, 0), false),
        (go_away(1, 2), false),
        (go_away(1, 7), false),
        (reset(7), true),
        (reset(2), false),
    ] {
        let cluster = Cluster::new();
        let member = Member::start(&cluster).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = Config::new([listener.local_addr().unwrap().to_string()]);
        let (last_words, address) = (frame.clone(), member.address);
        tokio::spawn(async move {
            let (mut first, _) = listener.accept().await?;
            first.write_all(b"\0\0\0\x04\0\0\0\0\0").await?;
            let mut received = Vec::new();
            while !received.ends_with(b"the value") {
                received.push(first.read_u8().await?);
            }
            first.write_all(&last_words).await?;
            first.shutdown().await?;
            let (mut second, _) = listener.accept().await?;
            copy_bidirectional(&mut second, &mut TcpStream::connect(address).await?).await
        });
        let result = Client::new(config).unwrap().put(("a", "the value")).await;
        assert_eq!(result.is_ok(), is_repeated, "{frame:?} {result:?}");
        assert_eq!(cluster.writes_count(), usize::from(is_repeated));
        assert!(!result.is_err_and(|it| it.certainly_not_executed()));
    }
}

#[tokio::test]
async fn a_refused_connection_is_named() {
    let client = Client::new(Config::new([closed_endpoint().await])).unwrap();
    let client = client.with_timeout(Duration::from_secs(1));
    let (read, watch) = tokio::join!(client.get("a"), client.watch("a"));
    for error in [read.unwrap_err(), watch.unwrap_err()] {
        assert!(error.to_string().contains("Connection refused"), "{error}");
    }
}

#[tokio::test]
async fn the_owner_hears_of_retries_and_new_connections() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let (told, heard) = std::sync::mpsc::channel();
    let builder = Client::builder(Config::new([member.endpoint()])).on_notice(move |it| match it {
        Notice::Connected { address, .. } => told.send(address).unwrap(),
        Notice::Retrying { .. } => told.send(None).unwrap(),
        Notice::NotServing { .. } => {}
    });
    cluster.state.lock().unwrap().replies_lost_count = 1;
    builder.build().unwrap().get("a").await.unwrap();
    let mut heard = Vec::from_iter(heard.try_iter());
    heard.dedup();
    assert_eq!(heard, [Some(member.address), None, Some(member.address)]);
}

#[tokio::test]
async fn each_login_takes_the_present_credentials() {
    let cluster = Cluster::new();
    cluster.state.lock().unwrap().valid_token = Some(1);
    let member = Member::start(&cluster).await;
    let passwords = Mutex::new(vec!["secret", "old"]);
    let builder = Client::builder(Config::new([member.endpoint()])).credentials_from(move || {
        let password = passwords
            .lock()
            .unwrap()
            .pop()
            .ok_or(std::io::ErrorKind::NotFound)?;
        Ok(Credentials {
            name: "app".into(),
            password: password.into(),
        })
    });
    let client = builder.build().unwrap();
    let refused = client.get("a").await.unwrap_err();
    assert_eq!(refused.server_kind(), Some(ServerErrorKind::AuthFailed));
    client.get("a").await.unwrap();
    cluster.state.lock().unwrap().valid_token = Some(2);
    assert!(matches!(client.get("a").await, Err(Error::Credentials(_))));
}

#[tokio::test]
async fn a_long_event_on_a_slow_link_is_not_begun_again_and_again() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let (listener, address) = (
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        member.address,
    );
    let client = Client::new(Config::new([listener.local_addr().unwrap().to_string()])).unwrap();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let (mut near, mut far) = (
                near.into_split(),
                TcpStream::connect(address).await.unwrap().into_split(),
            );
            tokio::spawn(async move { tokio::io::copy(&mut near.0, &mut far.1).await });
            tokio::spawn(async move {
                let mut packet = [0; 1400];
                while let Ok(count @ 1..) = far.0.read(&mut packet).await {
                    let _ = near.1.write_all(&packet[..count]).await;
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            });
        }
    });
    let mut watcher = client.watch("a").await.unwrap();
    cluster.put("a", vec![0; 50_000]);
    timeout(PATIENCE, watcher.next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn replies_to_later_requests_do_not_excuse_a_late_probe() {
    let (cluster, _members, client) = behind_one_address().await;
    let mut watcher = client.watch("a").await.unwrap();
    let connection = client.core.balancer.connection().await.unwrap();
    let is_congested = connection.congestion();
    cluster.put("a", vec![0; 50_000]);
    watcher.next().await.unwrap().unwrap();
    client.get("a").await.unwrap();
    assert!(!is_congested());
}

#[tokio::test]
async fn a_write_without_a_limit_gives_up_at_a_doubted_member() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let mut config = Config::new([member.endpoint()]);
    (config.request_timeout, config.keepalive_interval) = (None, 1000 * PATIENCE);
    let client = Client::new(config).unwrap();
    let connection = client.core.balancer.connection().await.unwrap();
    member.hangs.send_replace(true);
    connection.judge(&[Standing::Trusted], Standing::Doubted);
    let later = async {
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(600)).await;
        tokio::time::resume();
        tokio::time::sleep(PATIENCE).await;
    };
    tokio::select! {
        biased;
        put = client.put(("a", "1")) => assert!(put.unwrap_err().certainly_not_executed()),
        () = later => panic!("the write still waits"),
    }
}

#[tokio::test]
async fn a_refusal_does_not_deny_the_earlier_attempt_of_a_repeated_write() {
    let member = Member::start(&Cluster::new()).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    for lost_count in [0, 1] {
        let lost = Mutex::new(vec![
            Status::unavailable("etcdserver: request timed out");
            lost_count
        ]);
        let send = |_, _| {
            let refusal = Status::permission_denied("etcdserver: permission denied");
            std::future::ready(Err(lost.lock().unwrap().pop().unwrap_or(refusal)))
        };
        let result: Result<(), _> = client.core.unary(Repeat::Idempotent, None, (), send).await;
        assert_eq!(
            result.unwrap_err().certainly_not_executed(),
            lost_count == 0
        );
    }
}

#[tokio::test]
async fn a_running_watcher_waits_for_the_next_password() {
    let cluster = Cluster::new();
    cluster.state.lock().unwrap().valid_token = Some(1);
    let member = Member::start(&cluster).await;
    let passwords = Mutex::new(vec![None, Some("old"), Some("secret")]);
    let builder = Client::builder(Config::new([member.endpoint()])).credentials_from(move || {
        let password = passwords.lock().unwrap().pop().unwrap_or(Some("secret"));
        let password = password.ok_or(std::io::ErrorKind::NotFound)?.into();
        Ok(Credentials {
            name: "app".into(),
            password,
        })
    });
    let client = builder.build().unwrap();
    let mut watcher = client.watch("a").await.unwrap();
    let first = client.core.balancer.in_use().unwrap();
    cluster.state.lock().unwrap().valid_token = Some(2);
    member.break_connections();
    first.left().await;
    cluster.put("a", "1");
    timeout(PATIENCE, watcher.next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn a_write_passes_the_standbys_among_the_endpoints() {
    let (standby, source) = (Cluster::new(), Cluster::new());
    standby.become_standby();
    let members = [
        Member::start(&standby).await,
        Member::start(&standby).await,
        Member::start(&source).await,
    ];
    let client = client_of_first(&Config::new(members.iter().map(Member::endpoint)));
    members[2].hangs.send_replace(true);
    let far = async {
        tokio::time::sleep(Duration::from_millis(600)).await;
        members[2].hangs.send_replace(false);
    };
    tokio::join!(client.put(("a", "1")), far).0.unwrap();
    assert_eq!(source.writes_count(), 1);
    source.become_standby();
    let error = client.put(("a", "2")).await.unwrap_err();
    assert!(
        matches!(error, Error::Server(_)) && error.certainly_not_executed(),
        "{error:?}"
    );
}

#[tokio::test]
async fn a_fenced_source_is_kept_until_its_standby_has_opened() {
    let (old, new) = (Cluster::new(), Cluster::new());
    new.become_standby();
    let members = [Member::start(&old).await, Member::start(&new).await];
    let client = Client::new(Config::new(members.iter().map(Member::endpoint))).unwrap();
    client.put(("a", "1")).await.unwrap();
    old.state.lock().unwrap().is_fenced = true;
    let balancer = &client.core.balancer;
    for _ in 0..2 {
        let connection = balancer.in_use().unwrap();
        balancer.failed(&connection);
        balancer.keeps(&connection).await;
        let in_use = balancer.connection().await.unwrap();
        assert_eq!(in_use.endpoint(), members[0].endpoint());
    }
    // The old side refuses before a search has found the new one open.
    old.become_standby();
    let open = async {
        let connection = balancer.in_use().unwrap();
        connection.until(|it| !it.is_settled()).await;
        connection.until(|it| it.is_settled()).await;
        new.state.lock().unwrap().is_standby = false;
    };
    tokio::join!(client.put(("a", "2")), open).0.unwrap();
    assert_eq!(new.writes_count(), 1);
}
