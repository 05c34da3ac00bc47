//! The verbs of a move: show what would happen, ask, and have the leader do it.

use std::time::{Duration, Instant};

use quoin_client::proto::quoinapipb::finding::Kind;
use quoin_client::proto::quoinapipb::move_request::Verb;
use quoin_client::proto::quoinapipb::{
    Finding, MovePhase, MoveRequest, MoveResponse, MoveStatusResponse, SourceKind,
};
use quoin_client::proto::reason::UNFENCED;
use quoin_client::{Client, Error, ServerErrorKind};

use super::status::{self, Monitor, POLL_PAUSE};
use super::{hashes, members::Members, report};
use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR, describe};
use crate::flags::Flags;
use crate::output;
use crate::stop::Stop;

const INTERRUPTED: &str = "interrupted, but the leader goes on with it, and does not check the \
    other members\nNext: `quoinctl move abort` ends it, and `quoinctl move status` shows how far \
    it is";

/// What every request of one command carries.
#[derive(Clone, Copy)]
struct Command {
    /// The operator has asked for reverse replication.
    replicates: bool,
    /// The leader runs nothing between two requests, so it needs this to honour an abort then.
    began: Instant,
}

pub(super) async fn run(verb: Verb, flags: Flags<'_>) -> Result<(), Failure> {
    let (is_json, request) = (connect::printer(flags)?.is_json()?, request(verb, flags)?);
    let replicates =
        matches!(verb, Verb::Cut | Verb::Rehearse) && flags.switch("reverse-replication")?;
    if replicates && request.way_back_seconds == 0 {
        return Err(Failure::arguments(
            "--reverse-replication needs a --way-back above 0",
        ));
    }
    let began = Instant::now();
    let command = Command { replicates, began };
    let client = connect::client(flags, Patience::Short).await?;
    let status = status::ask(&client).await?;
    let mut members = Members::of(&client);
    let obstacles = obstacles(&client, &mut members, request, &status).await;
    if !obstacles.is_empty() {
        return refuse(&client, request, command, &obstacles, is_json).await;
    }
    let question = match question(verb, replicates, status.source_kind()) {
        Some(question) if !flags.switch("yes")? => Some(question),
        _ => None,
    };
    let preview = match verb {
        Verb::Promote => Some(MoveRequest {
            force: false,
            ..request
        }),
        Verb::Cut | Verb::Back if question.is_some() || replicates => {
            // The phase decides whether a rehearsal checks the cut or the way back.
            if let (Verb::Cut, MovePhase::Open) | (Verb::Back, MovePhase::Following) =
                (verb, status.phase())
            {
                report::print_status(is_json, &status)?;
                let text = format!(
                    "nothing was changed; the phase is {} already",
                    report::phase(&status)
                );
                return Err(Failure::new(STATUS_ERROR, text));
            }
            Some(MoveRequest {
                verb: Verb::Rehearse.into(),
                ..request
            })
        }
        _ => None,
    };
    let mut shown = Vec::new();
    if let Some(preview) = preview {
        let reply = send_preview(&client, &mut members, preview, command).await?;
        let stops = |kind| kind == Kind::Failure || kind == Kind::Obstacle && !request.force;
        if reply.findings.iter().any(|finding| stops(finding.kind())) {
            return conclude(is_json, preview.verb(), &reply);
        }
        // An older member drops the request's metadata.
        let is_heard = reply.findings.iter().any(|it| it.text.contains(UNFENCED));
        if replicates && !is_heard && status.source_kind() == SourceKind::Etcd {
            let text = "nothing was changed; --reverse-replication needs 0.11.0 on all members";
            return Err(Failure::new(STATUS_ERROR, text));
        }
        let text = report::findings(preview.verb(), &reply);
        match is_json {
            true => crate::complain(text.trim_end()),
            false => output::write(text.as_bytes())?,
        }
        shown = reply.findings;
    }
    if let Some(question) = question {
        crate::question::confirm_at_terminal(question).await?;
    }
    let mut stop = Stop::new()?;
    let mut reply = tokio::select! {
        reply = act(&client, members, request, command, &status) => reply?,
        () = stop.asked() => return Err(Failure::new(STATUS_ERROR, INTERRUPTED)),
    };
    if reply.is_done && !is_json {
        leave_out(&mut reply.findings, &shown);
    }
    conclude(is_json, verb, &reply)
}

fn leave_out(findings: &mut Vec<Finding>, shown: &[Finding]) {
    // The age of a standby's copy has grown since the preview, which is no news.
    let gist = |text: &str| text.split("last seen current").next().map(str::to_owned);
    let shown = Vec::from_iter(shown.iter().map(|it| (it.kind, gist(&it.text))));
    findings.retain(|it| !shown.contains(&(it.kind, gist(&it.text))));
}

/// What the leader cannot find by itself.
async fn obstacles(
    client: &Client,
    members: &mut Members<'_>,
    request: MoveRequest,
    status: &MoveStatusResponse,
) -> Vec<Finding> {
    match (request.verb(), status.phase()) {
        _ if request.force => Vec::new(),
        _ if checks_members(request, status) => members.obstacles().await,
        (Verb::Back | Verb::Rehearse, MovePhase::Open) if status.way_back_until != 0 => {
            Vec::from_iter(hashes::obstacle(client).await)
        }
        _ => Vec::new(),
    }
}

/// A member's obstacle does not stop a promotion, as the leader's own does not.
async fn send_preview(
    client: &Client,
    members: &mut Members<'_>,
    preview: MoveRequest,
    command: Command,
) -> Result<MoveResponse, Failure> {
    let sent = send(client, preview, command);
    if preview.verb() != Verb::Promote {
        return sent.await;
    }
    let (reply, mut warnings) = tokio::join!(sent, members.obstacles());
    warnings
        .iter_mut()
        .for_each(|it| it.set_kind(Kind::Warning));
    let mut reply = reply?;
    reply.findings.extend(warnings);
    Ok(reply)
}

fn checks_members(request: MoveRequest, status: &MoveStatusResponse) -> bool {
    let is_cut = matches!(request.verb(), Verb::Cut | Verb::Rehearse);
    is_cut && status.phase() == MovePhase::Following
}

/// Sends the verb. For a cut or its rehearsal, checks the members until the leader is done.
async fn act(
    client: &Client,
    mut members: Members<'_>,
    request: MoveRequest,
    command: Command,
    status: &MoveStatusResponse,
) -> Result<MoveResponse, Failure> {
    if !checks_members(request, status) {
        return send(client, request, command).await;
    }
    if request.force {
        let (reply, obstacles) = tokio::join!(send(client, request, command), members.obstacles());
        let mut reply = reply?;
        reply.findings.extend(obstacles);
        return Ok(reply);
    }
    let with = |mut reply: MoveResponse, obstacles: Vec<Finding>| {
        reply.is_done &= obstacles.is_empty();
        reply.findings.extend(obstacles);
        reply
    };
    if request.verb() == Verb::Rehearse {
        let reply = send(client, request, command).await?;
        return Ok(with(reply, members.obstacles().await));
    }
    // The operator may have read the preview for a long time.
    let obstacles = members.obstacles().await;
    if !obstacles.is_empty() {
        let status = status::ask(client).await.ok();
        return Ok(with(
            MoveResponse {
                status,
                ..MoveResponse::default()
            },
            obstacles,
        ));
    }
    let mut cut = std::pin::pin!(send(client, request, command));
    let obstacles = tokio::select! {
        reply = &mut cut => return reply,
        obstacles = members.next_obstacles() => obstacles,
    };
    let abort = async {
        // From the intent on, the cut is over within --max-pause.
        let status = status::ask(client).await.ok();
        if status.is_none_or(|it| it.phase() == MovePhase::Following) {
            let verb = Verb::Abort.into();
            let reply = client
                .move_act(MoveRequest {
                    verb,
                    ..MoveRequest::default()
                })
                .await;
            return reply.ok().and_then(|it| it.status);
        }
        None
    };
    let (reply, settled) = tokio::join!(cut, abort);
    let mut reply = reply?;
    reply.findings.extend(obstacles);
    reply.status = settled.or(reply.status);
    Ok(reply)
}

/// Fails with `obstacles`, beside what a rehearsal finds.
async fn refuse(
    client: &Client,
    mut request: MoveRequest,
    command: Command,
    obstacles: &[Finding],
    is_json: bool,
) -> Result<(), Failure> {
    request.set_verb(Verb::Rehearse);
    let mut reply = send(client, request, command).await?;
    reply.findings.extend_from_slice(obstacles);
    reply.is_done = false;
    conclude(is_json, Verb::Rehearse, &reply)
}

fn request(verb: Verb, flags: Flags<'_>) -> Result<MoveRequest, Failure> {
    let mut request = MoveRequest {
        verb: verb.into(),
        ..MoveRequest::default()
    };
    if matches!(verb, Verb::Cut | Verb::Back | Verb::Abort) {
        request.force = flags.switch("force")?;
    }
    if matches!(verb, Verb::Cut | Verb::Back | Verb::Rehearse) {
        request.pause_millis_max = match count(flags, "max-pause", Duration::from_millis(1))? {
            0 => return Err(Failure::arguments("--max-pause must be above 0")),
            millis => millis,
        };
    }
    if matches!(verb, Verb::Cut | Verb::Rehearse) {
        request.way_back_seconds = count(flags, "way-back", Duration::from_secs(1))?;
    }
    if verb == Verb::Promote {
        let Ok(bump @ 1..) = u32::try_from(flags.integer("bump-revision")?) else {
            let text = format!("--bump-revision must be from 1 to {}", u32::MAX);
            return Err(Failure::arguments(text));
        };
        // Without the flag, the leader chooses.
        let bump = if flags.is_given("bump-revision") {
            bump
        } else {
            0
        };
        (request.force, request.bump_revision) = (true, bump);
    }
    Ok(request)
}

/// A duration flag in `unit`s, rounded up because 0 has a meaning of its own.
fn count(flags: Flags<'_>, name: &str, unit: Duration) -> Result<u32, Failure> {
    let count = flags.duration(name)?.as_nanos().div_ceil(unit.as_nanos());
    u32::try_from(count).map_err(|_| {
        Failure::arguments(format!(
            "--{name} can be at most {}",
            output::duration(unit * u32::MAX)
        ))
    })
}

fn question(verb: Verb, replicates: bool, source: SourceKind) -> Option<&'static str> {
    match verb {
        Verb::Rehearse | Verb::Abort => None,
        Verb::Cut if replicates => {
            Some("Only this cluster may write to etcd from now on. Take its writes over?")
        }
        Verb::Cut => Some("Fence the source and take its writes over?"),
        Verb::Back => {
            Some("Only this cluster may write to etcd meanwhile. Return the writes to etcd?")
        }
        Verb::Finish if source == SourceKind::Quoin => {
            Some("Is the old primary dismantled, so that it can never start again?")
        }
        Verb::Finish => Some("Give up the rollback to etcd for good?"),
        Verb::Promote => Some("Accept that loss and take writes here?"),
    }
}

async fn send(
    client: &Client,
    request: MoveRequest,
    command: Command,
) -> Result<MoveResponse, Failure> {
    let mut monitor = Monitor::start();
    // `finish` leaves the fence unconfirmed for a moment, and its answer says how that ended.
    let hides_problems = request.verb() == Verb::Finish;
    let polls = async {
        loop {
            tokio::time::sleep(POLL_PAUSE).await;
            if let Ok(mut status) = status::ask(client).await {
                if hides_problems {
                    status.problem.clear();
                }
                monitor.show(&status);
            }
        }
    };
    let act = client.move_act_since(request, command.replicates, command.began);
    tokio::select! {
        reply = act => reply.map_err(|error| failure(request.verb(), error)),
        never = polls => never,
    }
}

fn failure(verb: Verb, error: Error) -> Failure {
    let is_busy = error.server_kind() == Some(ServerErrorKind::MoveBusy);
    if verb == Verb::Rehearse || is_busy || error.certainly_not_executed() {
        return error.into();
    }
    let text = format!(
        "the outcome of move {} is unknown ({})\nNext: run `quoinctl move status`; the cluster \
         finishes or falls back by itself",
        report::verb(verb),
        describe(&error)
    );
    Failure::new(STATUS_ERROR, text)
}

fn conclude(is_json: bool, verb: Verb, reply: &MoveResponse) -> Result<(), Failure> {
    report::print_outcome(is_json, verb, reply)?;
    if reply.is_done {
        return Ok(());
    }
    let has_failure = reply.findings.iter().any(|it| it.kind() == Kind::Failure);
    let advice = match (has_failure, verb) {
        (true, _) => "failed; the findings say why",
        (false, Verb::Rehearse) => "found obstacles; remove them, or give --force to cut or back",
        (false, _) => "found obstacles; remove them, or give --force",
    };
    Err(Failure::new(
        STATUS_ERROR,
        format!("move {} {advice}", report::verb(verb)),
    ))
}
