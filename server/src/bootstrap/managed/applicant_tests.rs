//! One round of an applicant against a peer with scripted replies.

use quoin_raft::transport::TcpTransport;

use super::*;

/// Runs a round of `a`, the founder. The script gets it and the number of `b`'s earlier replies.
async fn round(
    flag: &str,
    script: fn(&Applicant, u64) -> Reply,
) -> (Arc<Applicant>, Result<Enrolment, String>) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = listener.local_addr().unwrap();
    let cluster = format!("--initial-cluster=b=http://{peer},a=http://127.0.0.1:1");
    let flags = [cluster, "--name=a".into(), flag.into()];
    let applicant = Applicant::new(&config::load(&flags, &[]).unwrap().config, 1, false);
    *applicant.callers.lock() = Callers::new(Duration::ZERO);
    let (own, counts) = (Arc::clone(&applicant), Arc::new(Mutex::new(0..)));
    let answer = move |_| encode(&script(&own, counts.lock().next().unwrap()));
    let transport = TcpTransport::new(vec![listener]);
    let outcome =
        enrolment::answer_during(&transport, answer, drop, applicant.round(&transport)).await;
    (applicant, outcome)
}

const NEW: &str = "--initial-cluster-state=new";

fn empty(member_id: u64, settings: u64) -> Reply {
    Reply::Empty {
        member_id,
        settings,
        veto: None,
        is_guarded: false,
        view: None,
        archived: None,
    }
}

fn member(has_sender: bool) -> Reply {
    Reply::Member {
        cluster_id: 7,
        origin: 8,
        has_sender,
        leader: Some(2),
        refused: vec![3],
        restore_flags: None,
    }
}

#[tokio::test]
async fn founding_needs_the_same_empty_disks_in_two_surveys() {
    let founders = round(NEW, |a, _| empty(2, a.settings))
        .await
        .1
        .unwrap()
        .founders;
    assert_eq!(Vec::from_iter(founders.iter().map(|it| it.id)), [1, 2]);
    let refuses = async |flag, script, text| {
        let reason = round(flag, script).await.1.unwrap_err();
        assert!(reason.contains(text), "{reason}");
    };
    type Script = fn(&Applicant, u64) -> Reply;
    let cases: [(Script, &str); 5] = [
        (|a, count| empty(2 + count, a.settings), "changed its disk"),
        (
            |a, count| {
                if count == 0 {
                    empty(2, a.settings)
                } else {
                    member(false)
                }
            },
            "has a cluster",
        ),
        (|a, _| empty(2, !a.settings), "differs"),
        (|a, _| empty(1, a.settings), "another listed member"),
        (|_, _| Reply::Refused("down".into()), "down"),
    ];
    for (script, text) in cases {
        refuses(NEW, script, text).await;
    }
    refuses(
        "--initial-cluster-state=existing",
        |a, _| empty(2, a.settings),
        "forbids",
    )
    .await;
}

#[tokio::test]
async fn a_promise_to_a_new_founder_voids_the_round_and_a_decision_ends_promises() {
    let (applicant, joined) = round(NEW, |_, _| member(true)).await;
    assert_eq!(joined.map(|it| (it.cluster_id, it.origin)), Ok((7, 8)));
    let survey = encode(&Request::Survey {
        member_id: 5,
        is_founder: true,
    });
    assert_eq!(applicant.reply(&survey), applicant.empty());
    assert!(!applicant.commit(Promise::default()));
    let before = *applicant.promise.lock();
    assert_eq!(applicant.reply(&survey), applicant.empty());
    assert!(applicant.commit(before));
    assert!(matches!(applicant.reply(&survey), Reply::Refused(_)));
}

#[tokio::test]
async fn a_removed_member_is_another_cluster_only_while_it_leads() {
    let (applicant, _) = round(NEW, |_, _| member(true)).await;
    for (leader, is_one) in [(None, true), (Some(2), true), (Some(3), false)] {
        let removed = Reply::Member {
            cluster_id: 7,
            origin: 8,
            has_sender: false,
            leader,
            refused: Vec::new(),
            restore_flags: None,
        };
        let survey = [member(false), removed].map(|reply| Surveyed {
            member: &applicant.listed[0],
            url: "",
            reply,
        });
        assert_eq!(only_cluster(&survey).is_ok(), is_one, "{leader:?}");
    }
}

#[tokio::test]
async fn a_peer_that_does_not_list_its_members_is_not_asked_to_admit_this_one() {
    let (_, joined) = round(NEW, |_, count| member(count == 1)).await;
    let reason = joined.unwrap_err();
    assert!(reason.contains("does not list its members"), "{reason}");
}
