//! move status, and the polls that show the leader's progress.

use std::time::{Duration, Instant};

use quoin_client::proto::quoinapipb::{MovePhase, MoveStatusRequest, MoveStatusResponse};
use quoin_client::{Client, Error, ServerErrorKind};
use tonic::Code;

use super::{members::Members, report};
use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR, describe, is_outage};
use crate::flags::Flags;
use crate::output::{duration, plain};
use crate::progress::Progress;

pub(super) const POLL_PAUSE: Duration = Duration::from_millis(250);
/// The leader probes its source each second, so a current copy reports up to that and a round trip.
pub(super) const LAG_MILLIS_MAX: u64 = 2000;

/// Shows the activity as progress, and each new problem as a line.
pub(super) struct Monitor {
    progress: Progress,
    /// The last one printed.
    problem: String,
}

impl Monitor {
    pub(super) fn start() -> Self {
        Self {
            progress: Progress::start_logged("waiting for the cluster"),
            problem: String::new(),
        }
    }

    pub(super) fn show(&mut self, status: &MoveStatusResponse) {
        self.progress
            .say(&match (status.activity.as_str(), report::lag(status)) {
                ("", None) => report::phase(status),
                ("", Some(lag)) => format!("{}, lag {lag}", report::phase(status)),
                (activity, _) => plain(activity.as_bytes()),
            });
        self.warn(&status.problem);
    }

    fn warn(&mut self, problem: &str) {
        if !problem.is_empty() && problem != self.problem {
            crate::complain(&format!("Problem: {}", plain(problem.as_bytes())));
            problem.clone_into(&mut self.problem);
        }
    }
}

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let is_json = connect::printer(flags)?.is_json()?;
    if !flags.switch("wait")? {
        let client = connect::client(flags, Patience::Short).await?;
        let mut status = ask(&client).await?;
        Members::of(&client).add_problem(&mut status).await;
        return report::print_status(is_json, &status);
    }
    let timeout = flags.duration("problem-timeout")?;
    // The polls log in, so that a member which is still starting does not end the command.
    let client = connect::build(flags, connect::config(flags, Patience::Short)?)?;
    let status = wait(&client, timeout).await.map_err(failure)?;
    report::print_status(is_json, &status)?;
    let text = match (ends_wait(&status), status.phase()) {
        (false, _) => format!(
            "gave up after {} of problems; the cluster keeps its phase",
            duration(timeout)
        ),
        (true, MovePhase::None) => "this cluster follows no other".to_owned(),
        (true, _) => return Ok(()),
    };
    Err(Failure::new(STATUS_ERROR, text))
}

pub(super) async fn ask(client: &Client) -> Result<MoveStatusResponse, Failure> {
    client
        .move_status(MoveStatusRequest {})
        .await
        .map_err(failure)
}

/// Polls until [`ends_wait`], or until problems and errors have lasted for `timeout`.
///
/// Their time adds up until the revision advances without one, because the leader clears its
/// problem at each new attempt.
async fn wait(client: &Client, timeout: Duration) -> Result<MoveStatusResponse, Error> {
    let (mut monitor, mut members) = (Monitor::start(), Members::of(client));
    let (mut troubled, mut revision) = (Duration::ZERO, None);
    loop {
        let began = Instant::now();
        let mut reply = client.move_status(MoveStatusRequest {}).await;
        if let Ok(status) = &mut reply {
            members.add_problem(status).await;
        }
        match &reply {
            Ok(status) if ends_wait(status) => return reply,
            Ok(status) => monitor.show(status),
            Err(error) if is_transient(error) => monitor.warn(&match error {
                Error::Timeout {
                    source: Some(cause),
                    ..
                } => cause.to_string(),
                _ => describe(error),
            }),
            Err(_) => return reply,
        }
        tokio::time::sleep(POLL_PAUSE).await;
        match &reply {
            Ok(status) if status.problem.is_empty() => {
                if revision.replace(status.revision) != Some(status.revision) {
                    troubled = Duration::ZERO;
                }
            }
            _ => troubled += began.elapsed(),
        }
        if troubled > timeout {
            return reply;
        }
    }
}

fn ends_wait(status: &MoveStatusResponse) -> bool {
    let is_current = status.lag_millis.is_some_and(|lag| lag <= LAG_MILLIS_MAX);
    match status.phase() {
        MovePhase::Seeding => false,
        MovePhase::Following => is_current && status.problem.is_empty(),
        MovePhase::None => status.problem.is_empty(),
        _ => true,
    }
}

/// A seed that brings users can invalidate several tokens in a row.
fn is_transient(error: &Error) -> bool {
    use ServerErrorKind::{AuthRevisionOld, InvalidAuthToken};

    match error {
        Error::Handshake { is_rejected, .. } => !is_rejected,
        _ => {
            is_outage(error)
                || matches!(
                    error.server_kind(),
                    Some(AuthRevisionOld | InvalidAuthToken)
                )
        }
    }
}

fn failure(error: Error) -> Failure {
    let text = match &error {
        Error::Server(refusal) if refusal.code == Code::Unimplemented => {
            "this is an etcd or a Quoin before 0.6.0; --endpoints must name the cluster that was \
             started with --follow"
        }
        Error::Server(refusal) if refusal.kind == ServerErrorKind::UserEmpty => {
            "this cluster needs --user; one that follows has the users of its source"
        }
        _ => return error.into(),
    };
    Failure::new(STATUS_ERROR, text)
}
