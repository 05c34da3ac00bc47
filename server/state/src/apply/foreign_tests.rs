//! The command with foreign changes: what it applies, skips and refuses.

use std::{ops::ControlFlow, time::Instant};

use futures_util::FutureExt;
use quoin_base::budget::Client;
use quoin_proto::{authpb::User, mvccpb::KeyValue};
use quoin_store::backend::Table;
use quoin_store::mvcc::Feed;
use quoin_store::mvcc::change_set::{Change, Effect, Position, Row};

use super::*;
use crate::auth::{Action, Login, TokenSecret};
use crate::cluster::ArchiveStep;
use crate::lease::LeaseRow;
use crate::proposal::ApplyError;
use crate::watch::{Body, Create};

impl Bed {
    /// Applies a command of this member in term 1, and returns its refusal.
    pub(super) fn ask(&mut self, command: Envelope) -> Result<(), ApplyError> {
        let registry = self.applier.parts.registry.clone();
        let (id, pool) = (
            registry.next_id(),
            EntryPool::new(quoin_raft::Metrics::shared()),
        );
        let mut frame = FrameBuilder::new(&pool, id, 64);
        frame.push(&command, command.encoded_len());
        let (waiter, mut answer) = tokio::sync::oneshot::channel();
        registry.register(id, vec![waiter], Instant::now());
        self.apply_frame(frame.finish(), 1).unwrap();
        let _ = registry.fan_out().now_or_never();
        answer.try_recv().unwrap().unwrap().reply.map(drop)
    }

    fn take(&mut self, after: Position, changes: &[Change]) -> Result<(), ApplyError> {
        self.ask(Envelope::changes(after, changes.to_vec()))
    }

    /// The hash of records and rows, after a check that a restart would find the same leases.
    pub(super) fn content(&self) -> u32 {
        let (backend, config) = (
            self.limit.backend.clone(),
            lease::Config::new(Duration::ZERO),
        );
        let reopened = State::open(backend, self.store.clone(), config, AuthStore::default());
        let leases = |lessor: &Lessor| Vec::from_iter((0..10).map(|id| lessor.info(id)));
        assert_eq!(leases(&self.lessor), leases(&reopened.unwrap().lessor));
        self.store.read().hash_everything().unwrap()
    }
}

fn at(revision: i64, index: u64) -> Position {
    Position { revision, index }
}

/// A tombstone has the create revision and version 0.
pub(super) fn record(
    revision: i64,
    key: &'static str,
    (create_revision, version): (i64, i64),
    lease: i64,
) -> Change {
    let (key, value) = (key.into(), Bytes::new());
    let pair = KeyValue {
        key,
        create_revision,
        mod_revision: revision,
        version,
        value,
        lease,
    };
    Change::new(at(revision, 0), Effect::Record(pair.encode_to_vec().into()))
}

fn lease(position: Position, id: i64, ttl: i64) -> Change {
    let LeaseRow { key, value } = LeaseRow::of(id, ttl, 0);
    Change::new(position, Effect::Row(Row::new(Table::Lease, key, value)))
}

fn row(position: Position, table: Table, key: &'static str, value: &[u8]) -> Change {
    let row = Row::new(table, key.into(), Some(Bytes::copy_from_slice(value)));
    Change::new(position, Effect::Row(row))
}

/// A member with leases, a compaction and users, and its feed.
fn source() -> (Bed, Vec<Change>) {
    let mut bed = Bed::new();
    bed.store.start_journal(1 << 20);
    let hold = archive::command(1, "", ArchiveStep::Rebase(()));
    bed.ask(hold).unwrap();
    let grant = |id| Request::LeaseGrant(LeaseGrantRequest { id, ttl: 100 });
    bed.apply(
        vec![
            grant(1),
            put("b", 1),
            grant(2),
            put("a", 1),
            put("c", 1),
            put("c", 2),
        ],
        1,
    );
    bed.apply(
        vec![
            compact(4),
            Request::LeaseRevoke(LeaseRevokeRequest { id: 1 }),
            grant(1),
        ],
        1,
    );
    for action in auth::tests::set_up([]) {
        bed.ask(Envelope::auth(None, action)).unwrap();
    }
    let (feed, mut changes) = (
        Feed::open(&bed.store, &bed.store.read(), at(1, 0)),
        Vec::new(),
    );
    let mut collect = |change: &Change| {
        changes.push(change.clone());
        ControlFlow::Continue(())
    };
    feed.unwrap().read(at(1, 0), &mut collect).unwrap();
    changes.push(Change::new(at(6, 99), Effect::Time(1)));
    (bed, changes)
}

#[test]
fn a_feed_leads_to_its_source_however_it_is_cut_and_repeated() {
    let (source, changes) = source();
    for cut in &changes {
        let first = &changes[..changes.partition_point(|it| it.position <= cut.position)];
        let mut bed = Bed::new();
        for command in [first, &changes, first] {
            bed.take(at(1, 0), command).unwrap();
        }
        assert_eq!(bed.content(), source.content());
        assert_eq!(bed.compaction.scheduled(), 4);
        let auth = &bed.applier.state.auth;
        assert!(auth.is_enforced());
        assert_eq!(auth.revision(), source.applier.state.auth.revision());
    }
    assert_eq!(frame_of([Envelope::changes(at(1, 0), changes)])[0], 4);
}

#[test]
fn a_lost_command_is_a_gap_and_a_local_revision_is_not_skipped() {
    let mut bed = Bed::new();
    let gap = |reached| Err(ApplyError::ForeignGap { reached });
    assert_eq!(
        bed.take(at(2, 0), &[record(3, "a", (3, 1), 0)]),
        gap(at(1, 0))
    );
    bed.take(at(1, 4), &[lease(at(1, 5), 1, 9)]).unwrap();
    let next = [record(2, "a", (2, 1), 0)];
    assert_eq!(bed.take(at(1, 6), &next), gap(at(1, 5)));
    bed.apply(vec![put("local", 0)], 1);
    assert_eq!(bed.take(at(1, 5), &next), gap(at(2, 0)));
}

#[test]
fn one_unfit_change_refuses_the_whole_command() {
    let mut bed = Bed::new();
    bed.apply(vec![put("old", 0)], 1);
    let (before, late) = (bed.content(), at(3, 9));
    for unfit in [
        record(4, "old", (2, 3), 0),
        record(4, "old", (4, 2), 0),
        record(4, "new", (4, 1), 0),
        record(4, "absent", (0, 0), 0),
        record(4, "", (4, 1), 0),
        record(5, "skips", (5, 1), 0),
        Change {
            position: late,
            ..record(3, "misplaced", (3, 1), 0)
        },
        Change {
            position: late,
            effect: None,
        },
        Change::new(at(4, 0), Effect::Record("garbage".into())),
        Change::new(late, Effect::Compaction(4)),
        lease(at(2, 9), 2, 9),
        lease(at(4, 0), 2, 9),
        row(late, Table::Lease, "other id", b""),
        row(late, Table::AuthUsers, "alice", b"\xff"),
        row(late, Table::AuthUsers, "other name", b""),
        row(late, Table::AuthRoles, "reader", b"\xff"),
        row(late, Table::Auth, "authEnabled", b"yes"),
        row(late, Table::Members, "no data", b""),
    ] {
        let changes = [lease(at(2, 5), 1, 9), record(3, "new", (3, 1), 1), unfit];
        let refusal = bed.take(at(2, 0), &changes);
        assert!(
            matches!(refusal, Err(ApplyError::ForeignMismatch { .. })),
            "{changes:?}"
        );
        assert_eq!(bed.content(), before);
    }
}

#[test]
fn alarms_refuse_foreign_puts() {
    for (alarm, refusal) in [
        (AlarmType::Nospace, ApplyError::NoSpace),
        (AlarmType::Corrupt, ApplyError::Corrupt),
    ] {
        let mut bed = Bed::new();
        let (action, alarm) = (AlarmAction::Activate.into(), alarm.into());
        bed.apply(
            vec![Request::Alarm(AlarmRequest {
                action,
                member_id: 2,
                alarm,
            })],
            1,
        );
        assert_eq!(
            bed.take(at(1, 0), &[record(2, "a", (2, 1), 0)]),
            Err(refusal)
        );
    }
}

#[test]
fn a_placeholder_lease_lasts_until_whole_tables_come() {
    let mut bed = Bed::new();
    bed.take(
        at(1, 0),
        &[record(2, "a", (2, 1), 1), record(2, "b", (2, 1), 2)],
    )
    .unwrap();
    assert_eq!(bed.lessor.ids(), [1, 2]);
    bed.content();
    let clear = Change::new(at(2, 7), Effect::ClearRows(()));
    bed.take(at(2, 0), &[clear, lease(at(2, 7), 1, 500)])
        .unwrap();
    assert_eq!(bed.lessor.info(1).unwrap().ttl, 500);
    assert_eq!(bed.lessor.ids(), [1]);
    // A key that outlives its lease gets no placeholder, and joins a later lease of that id.
    bed.take(at(2, 7), &[record(3, "b", (2, 2), 2)]).unwrap();
    assert_eq!(bed.lessor.ids(), [1]);
    bed.take(at(3, 0), &[lease(at(3, 9), 2, 5)]).unwrap();
    assert_eq!(bed.lessor.keys(2), ["b"]);
    bed.content();
}

#[test]
fn a_foreign_password_ends_the_tokens_of_its_user_alone() {
    let (mut bed, _) = source();
    let auth = bed.applier.state.auth.clone();
    let tokens = ["root", "alice"].map(|user| {
        let secret = TokenSecret::generate().unwrap();
        let login = Login {
            user: user.into(),
            revision: auth.revision(),
            token_digest: secret.digest(),
        };
        bed.ask(Envelope::auth(None, Action::Login(login))).unwrap();
        secret.into_token(bed.index)
    });
    let alice = User {
        name: "alice".into(),
        password: "new".into(),
        ..User::default()
    };
    let change = row(at(6, 99), Table::AuthUsers, "alice", &alice.encode_to_vec());
    bed.take(at(6, 0), &[change]).unwrap();
    assert_eq!(
        tokens.map(|token| auth.resolve(&token).is_ok()),
        [true, false]
    );
}

#[tokio::test]
async fn watchers_see_a_revision_that_puts_and_deletes_one_key_in_order() {
    let mut bed = Bed::new();
    let hub = bed.applier.parts.hub.clone();
    let mut stream = hub.stream(Client::INTERNAL);
    tokio::spawn(async move { hub.run().await });
    stream.create(Create {
        range: KeyRange::all(),
        start_revision: 0,
        progress_notify: false,
        no_put: false,
        no_delete: false,
        previous: false,
        watch_id: 0,
        fragment: false,
    });
    let changes = [
        record(2, "b", (2, 1), 0),
        record(2, "a", (2, 1), 0),
        record(2, "b", (0, 0), 0),
        record(2, "b", (2, 1), 0),
        record(3, "b", (2, 2), 0),
    ];
    bed.take(at(1, 0), &changes).unwrap();
    let mut seen = Vec::new();
    while seen.len() < changes.len() {
        let response = tokio::time::timeout(Duration::from_secs(60), stream.next()).await;
        if let Body::Events { events, .. } = response.unwrap().unwrap().body {
            seen.extend(events);
        }
    }
    for (event, change) in seen.into_iter().zip(changes) {
        let pair = quoin_proto::mvccpb::Event::decode(event)
            .unwrap()
            .kv
            .unwrap();
        assert_eq!(
            Some(Effect::Record(pair.encode_to_vec().into())),
            change.effect
        );
    }
}
