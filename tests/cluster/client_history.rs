//! Watchers and caches of the client crate, when their cluster goes back in time.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quoin_client::proto::etcdserverpb::AuthUserChangePasswordRequest;
use quoin_client::recipe::{Mutex, MutexGuard, PrefixCache, Session};
use quoin_client::{Client, Config, Credentials, Error, Get, Put, Txn};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{moving::start_follower, wait};
use rustix::process::{Pid, Signal, kill_process};

use crate::client_recipes::soon;
use crate::client_tls::{command, finish, succeed};
use crate::managed::start;
use crate::support::{get, put, revision};
use crate::wrong_data::{copy, replace};

/// The test's runtime has one thread, so the client sees nothing while quoinctl runs.
fn run(cluster: &Cluster, line: &str) {
    succeed(&mut command(&format!(
        "--endpoints={} --command-timeout=60s {line}",
        cluster.url(0)
    )));
}

#[tokio::test]
async fn a_volume_from_a_snapshot_is_noticed_although_ids_term_and_revision_fit() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    let mut watcher = client.watch("key").await.unwrap();
    let cache = PrefixCache::new(&client, "key").await.unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    cluster.kill(0).unwrap();
    copy(&data, &data.with_extension("old"));
    // A plain restart ends no watch.
    start(&mut cluster, &[0]).await;
    put(&cluster, 0, "key", "lost").await;
    soon(watcher.next()).await.unwrap().unwrap();
    cache.sync().await.unwrap();

    cluster.kill(0).unwrap();
    replace(&data.with_extension("old"), &data);
    cluster.start_member(0).unwrap();
    run(&cluster, "put key new");
    cache.sync().await.unwrap();
    assert_eq!(cache.get("key").unwrap().unwrap().value, "new");
    let ended = soon(watcher.next()).await.unwrap();
    assert!(
        matches!(ended, Err(Error::HistoryChanged { .. })),
        "{ended:?}"
    );
}

#[tokio::test]
async fn a_watcher_takes_up_the_epochs_that_begin_during_its_stream() {
    let mut cluster = Cluster::prepare(Options::new(3)).unwrap();
    start(&mut cluster, &[0, 1]).await;
    let client = Client::new(Config::new([cluster.url(0)])).unwrap();
    let mut watcher = client.watch("key").await.unwrap();
    start(&mut cluster, &[2]).await;
    let volumes = [0, 1, 2].map(|it| cluster.member(it).unwrap().data.clone());
    for (member, data) in volumes.iter().enumerate() {
        cluster.process(member).unwrap().pause().unwrap();
        copy(data, &data.with_extension("old"));
    }
    for member in 0..3 {
        cluster.process(member).unwrap().resume().unwrap();
    }
    // The client asks for epochs once a second, and no call shows when it has.
    let (began, mut count) = (std::time::Instant::now(), 0);
    while count < 2 {
        client.put(("key", "lost")).await.unwrap();
        soon(watcher.next()).await.unwrap().unwrap();
        count += usize::from(began.elapsed().as_secs() >= 1);
    }
    let seen = client.get("key").await.unwrap().header.unwrap();

    cluster.kill_all().unwrap();
    for data in &volumes {
        replace(&data.with_extension("old"), data);
    }
    // The client's member returns only when term and revision have passed those that it has seen.
    let other = Client::new(Config::new([cluster.url(1)])).unwrap();
    start(&mut cluster, &[1, 2]).await;
    loop {
        let now = other.put(("key", "new")).await.unwrap().header.unwrap();
        if now.raft_term < seen.raft_term {
            cluster.kill_all().unwrap();
            start(&mut cluster, &[1, 2]).await;
        } else if now.revision > seen.revision {
            break;
        }
    }
    start(&mut cluster, &[0]).await;
    let ended = soon(watcher.next()).await.unwrap();
    assert!(
        matches!(ended, Err(Error::HistoryChanged { .. })),
        "{ended:?}"
    );
}

#[tokio::test]
async fn a_watcher_goes_on_when_the_question_for_its_epoch_cannot_log_in() {
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    let mut ids = cluster.members(0).await.unwrap().into_iter().cycle();
    run(&cluster, "auth init --user=root:secret");
    let builder = || Client::builder(Config::new([cluster.url(0)]));
    let (is_readable, other) = (Arc::new(AtomicBool::new(true)), builder());
    let source = is_readable.clone();
    let client = builder().credentials_from(move || match source.load(Ordering::Relaxed) {
        true => Ok(Credentials {
            name: "root".to_owned(),
            password: "secret".to_owned(),
        }),
        false => Err(std::io::ErrorKind::NotFound.into()),
    });
    let mut watcher = client.build().unwrap().watch("key").await.unwrap();
    is_readable.store(false, Ordering::Relaxed);
    // A new password ends the tokens of its user.
    let other = other.user("root", "secret").build().unwrap();
    let request = AuthUserChangePasswordRequest {
        name: "root".to_owned(),
        password: "secret".to_owned(),
        ..Default::default()
    };
    let changed = other.user_change_password(request).await.unwrap();
    // An election may have replaced the first leader, so the test hands over until the term rises.
    let (term, endpoints) = (changed.header.unwrap().raft_term, cluster.urls().join(","));
    while other.get("key").await.unwrap().header.unwrap().raft_term == term {
        let id = ids.next().unwrap().id;
        let line = format!("--endpoints={endpoints} --user=root:secret move-leader {id:x}");
        succeed(&mut command(&format!("--command-timeout=60s {line}")));
    }
    other.put(("key", "value")).await.unwrap();
    soon(watcher.next()).await.unwrap().unwrap();
    // On another stream, nothing proves that the cluster still has that event.
    cluster.kill(0).unwrap();
    is_readable.store(true, Ordering::Relaxed);
    cluster.start_member(0).unwrap();
    let ended = soon(watcher.next()).await.unwrap();
    assert!(
        matches!(ended, Err(Error::HistoryChanged { .. })),
        "{ended:?}"
    );
}

#[tokio::test]
async fn a_software_transaction_outlasts_a_restart_but_no_restore() {
    for (is_restored, reads_again) in [(false, true), (false, false), (true, true), (true, false)] {
        let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
        let client = Client::new(Config::new(cluster.urls())).unwrap();
        let data = cluster.member(0).unwrap().data.clone();
        cluster.kill(0).unwrap();
        copy(&data, &data.with_extension("old"));
        start(&mut cluster, &[0]).await;
        put(&cluster, 0, "key", "old").await;
        let (client, mut unharmed) = (&client, Some(&mut cluster));
        let mut runs_count = 0;
        let copied = client.transact(|stm| {
            let (cluster, data) = (unharmed.take(), &data);
            runs_count += 1;
            async move {
                let value = stm.get_text("key").await?.unwrap();
                if let Some(cluster) = cluster {
                    cluster.kill(0).unwrap();
                    if is_restored {
                        replace(&data.with_extension("old"), data);
                    }
                    start(cluster, &[0]).await;
                    if is_restored {
                        put(cluster, 0, "key", "new").await;
                    }
                    client.get("key").await?;
                }
                // One attempt goes on with a read, and the other with its commit.
                match reads_again {
                    true => drop(stm.get("other").await?),
                    false => stm.put("copy", &value),
                }
                Ok::<_, Error>(value)
            }
        });
        let expected = if is_restored { ("new", 2) } else { ("old", 1) };
        assert_eq!((&*copied.await.unwrap(), runs_count), expected);
    }
}

#[tokio::test]
async fn a_restore_ends_a_watch_and_one_with_a_bump_still_does_so_by_compaction() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    let cache = PrefixCache::new(&client, "key").await.unwrap();
    let member = cluster.member(0).unwrap();
    let (data, name, peer) = (member.data.clone(), member.name.clone(), member.peer_url());
    let path = data.display();
    run(&cluster, &format!("snapshot save {path}.db"));
    // The second restore has the ids of the first.
    for (round, flags) in ["", "", "--bump-revision=1000 --mark-compacted"]
        .iter()
        .enumerate()
    {
        let mut watcher = client.watch("key").await.unwrap();
        put(&cluster, 0, "key", "lost").await;
        soon(watcher.next()).await.unwrap().unwrap();
        cluster.kill(0).unwrap();
        std::fs::remove_dir_all(&data).unwrap();
        run(
            &cluster,
            &format!(
                "snapshot restore {path}.db --data-dir={path} --name={name} {flags} \
             --initial-cluster={name}={peer} --initial-advertise-peer-urls={peer}"
            ),
        );
        cluster.start_member(0).unwrap();
        run(&cluster, &format!("put key {round}"));
        cache.sync().await.unwrap();
        assert_eq!(cache.get("key").unwrap().unwrap().value, round.to_string());
        match soon(watcher.next()).await.unwrap() {
            Err(Error::HistoryChanged { .. }) if flags.is_empty() => {}
            Err(Error::Compacted { .. }) if !flags.is_empty() => {}
            other => panic!("{round}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn a_mirror_asks_for_a_new_copy_when_its_source_goes_back() {
    let (source, copied) = tokio::join!(
        Cluster::start(Options::new(1)),
        Cluster::start(Options::new(1))
    );
    let (mut source, copied) = (source.unwrap(), copied.unwrap());
    let data = source.member(0).unwrap().data.clone();
    source.kill(0).unwrap();
    copy(&data, &data.with_extension("old"));
    start(&mut source, &[0]).await;
    put(&source, 0, "key", "lost").await;
    let line = format!(
        "--endpoints={} make-mirror {}",
        source.url(0),
        copied.url(0)
    );
    let mirror = command(&line).spawn().unwrap();
    let mirrored = wait::until("the copy", wait::DEADLINE, async || {
        get(&copied, 0, "key").await.ok_or("no key")
    });
    mirrored.await.unwrap();
    source.kill(0).unwrap();
    replace(&data.with_extension("old"), &data);
    start(&mut source, &[0]).await;
    let said = String::from_utf8(mirror.wait_with_output().unwrap().stderr).unwrap();
    assert!(said.contains("start without --rev"), "{said}");
    let (status, _, said) = finish(&mut command(&format!("{line} --rev=3")), "");
    assert!(
        status == 1 && said.contains("start without --rev"),
        "{said}"
    );
}

#[tokio::test]
async fn a_released_lock_that_comes_back_is_released_again() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let client = Client::new(Config::new(cluster.urls()))
        .unwrap()
        .namespace("app/");
    let session = Session::new(&client, std::time::Duration::from_secs(600))
        .await
        .unwrap();
    let (released, held) = (
        session.lock("a").await.unwrap(),
        session.lock("b").await.unwrap(),
    );
    let own = format!("hosts/{:x}-0", session.lease());
    client
        .put(Put::from((&own, "")).lease(session.lease()))
        .await
        .unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    cluster.kill(0).unwrap();
    copy(&data, &data.with_extension("old"));
    start(&mut cluster, &[0]).await;
    released.unlock().await.unwrap();
    cluster.kill(0).unwrap();
    replace(&data.with_extension("old"), &data);
    start(&mut cluster, &[0]).await;
    soon(session.lock("a"))
        .await
        .unwrap()
        .unlock()
        .await
        .unwrap();
    assert_eq!(client.get(held.key()).await.unwrap().count, 1);
    assert_eq!(client.get(&own).await.unwrap().count, 1);
}

#[tokio::test]
async fn a_holder_loses_its_lock_when_the_key_of_the_holder_before_comes_back() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    let lease = async || {
        client
            .grant(std::time::Duration::from_secs(600))
            .await
            .unwrap()
    };
    let [first, second] = [lease().await, lease().await].map(|it| Mutex::new(&client, "job", it));
    let former = first.lock().await.unwrap();
    let queued = wait::until("the waiter", wait::DEADLINE, async || {
        let count = client.get(Get::prefix("job/")).await.unwrap().count;
        (count == 2).then_some(()).ok_or(count)
    });
    tokio::select! {
        _ = second.lock() => panic!("the lock has two holders"),
        queued = queued => queued.unwrap(),
    }
    let data = cluster.member(0).unwrap().data.clone();
    cluster.kill(0).unwrap();
    copy(&data, &data.with_extension("old"));
    start(&mut cluster, &[0]).await;
    assert!(second.try_lock().await.unwrap().is_none());
    former.unlock().await.unwrap();
    let guard = soon(second.lock()).await.unwrap();
    let passes = async |guard: &MutexGuard| {
        let guarded = Txn::new().when(guard.is_held()).when(guard.is_first());
        client.txn(guarded).await.unwrap().succeeded
    };
    assert!(passes(&guard).await && !passes(&former).await);

    cluster.kill(0).unwrap();
    replace(&data.with_extension("old"), &data);
    start(&mut cluster, &[0]).await;
    soon(guard.lost()).await;
    assert!(!passes(&guard).await && passes(&former).await);
}

#[tokio::test]
async fn a_command_that_ends_after_the_holder_before_has_come_back_is_no_success() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let held = put(&cluster, 0, "job/former", "").await;
    let line = format!("--endpoints={} lock --ttl=600 job -- sh -c", cluster.url(0));
    let mut holder = command(&line);
    let holder = holder.arg("echo began; read line").stdin(Stdio::piped());
    let mut holder = holder.spawn().unwrap();
    let queued = wait::until("the waiter", wait::DEADLINE, async || {
        (revision(&cluster, 0).await > held).then_some(()).ok_or("")
    });
    queued.await.unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    cluster.kill(0).unwrap();
    copy(&data, &data.with_extension("old"));
    start(&mut cluster, &[0]).await;
    run(&cluster, "del job/former");
    let mut lines = BufReader::new(holder.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "began");

    kill_process(Pid::from_child(&holder), Signal::STOP).unwrap();
    holder.stdin.take().unwrap().write_all(b"\n").unwrap();
    cluster.kill(0).unwrap();
    replace(&data.with_extension("old"), &data);
    start(&mut cluster, &[0]).await;
    kill_process(Pid::from_child(&holder), Signal::CONT).unwrap();
    let errors = String::from_utf8(holder.wait_with_output().unwrap().stderr).unwrap();
    assert!(errors.contains("the lock was lost"), "{errors}");
}

#[tokio::test]
async fn no_watcher_passes_between_a_source_and_a_standby_without_a_cut() {
    let mut source = Cluster::start(Options::new(1)).await.unwrap();
    let mut standby = start_follower(Options::new(1), &source.urls())
        .await
        .unwrap();
    run(&standby, "move status --wait");
    let line = format!(
        "--endpoints={} make-mirror --rev=1 {}",
        standby.url(0),
        source.url(0)
    );
    assert_eq!(
        finish(&mut command(&line), "").0,
        128,
        "a mirror of its own writes"
    );
    // Its later term does not make the standby the better source of a backup.
    standby.kill(0).unwrap();
    standby.start_member(0).unwrap();
    run(&standby, "move status --wait");
    let file = source.member(0).unwrap().data.with_extension("db");
    let mut save = command(&format!("snapshot save {}", file.display()));
    save.env(
        "ETCDCTL_ENDPOINTS",
        [source.url(0), standby.url(0)].join(","),
    );
    let (status, _, said) = finish(&mut save, "");
    assert!(status == 0 && said.contains(&source.url(0)), "{said}");
    let client = Client::new(Config::new([source.url(0), standby.url(0)])).unwrap();
    let is_changed = |ended| matches!(ended, Some(Err(Error::HistoryChanged { .. })));
    source.kill(0).unwrap();
    let mut watcher = client.watch("key").await.unwrap();
    standby.kill(0).unwrap();
    start(&mut source, &[0]).await;
    assert!(is_changed(soon(watcher.next()).await));

    // The promotion skips fewer revisions than it loses.
    for _ in 0..3 {
        client.put(("key", "lost")).await.unwrap();
    }
    let mut watcher = client.watch("key").await.unwrap();
    source.kill(0).unwrap();
    standby.start_member(0).unwrap();
    run(&standby, "move promote --yes --bump-revision=1");
    (0..4).for_each(|_| run(&standby, "put key new"));
    assert!(is_changed(soon(watcher.next()).await));
}

#[tokio::test]
async fn a_cut_does_not_vouch_for_a_history_that_its_source_had_lost() {
    let mut source = Cluster::start(Options::new(1)).await.unwrap();
    let mut standby = start_follower(Options::new(1), &source.urls())
        .await
        .unwrap();
    run(&standby, "move status --wait");
    let data = source.member(0).unwrap().data.clone();
    standby.kill(0).unwrap();
    source.kill(0).unwrap();
    copy(&data, &data.with_extension("old"));
    start(&mut source, &[0]).await;
    let client = Client::new(Config::new([source.url(0), standby.url(0)])).unwrap();
    let mut watcher = client.watch("key").await.unwrap();
    client.put(("key", "lost")).await.unwrap();
    soon(watcher.next()).await.unwrap().unwrap();
    let cache = PrefixCache::new(&client, "key").await.unwrap();
    client.put(("gone", "")).await.unwrap();
    let mut of_delete = client.watch("gone").await.unwrap();
    client.delete("gone").await.unwrap();
    soon(of_delete.next()).await.unwrap().unwrap();

    source.kill(0).unwrap();
    replace(&data.with_extension("old"), &data);
    source.start_member(0).unwrap();
    (0..3).for_each(|_| run(&source, "put key new"));
    standby.start_member(0).unwrap();
    run(&standby, "move status --wait");
    run(&standby, "move cut --yes --force");
    source.kill(0).unwrap();
    soon(of_delete.next()).await.unwrap().unwrap_err();
    cache.sync().await.unwrap();
    assert_eq!(cache.get("key").unwrap().unwrap().value, "new");
    let ended = soon(watcher.next()).await.unwrap();
    assert!(
        matches!(ended, Err(Error::HistoryChanged { .. })),
        "{ended:?}"
    );
}
