//! upgrade: whether members can still return to the earlier release, and the step that ends that.

use quoin_client::Error;
use quoin_client::proto::quoinapipb::{
    FinalizeRequest, MemberRelease, UpgradeStatusRequest, UpgradeStatusResponse,
};
use serde_json::json;
use tonic::Code;

use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR, describe};
use crate::flags::Flags;
use crate::output::{self, Printer, plain};

const QUESTION: &str = "No member can return to an older release afterwards. Finalize the upgrade?";

const FINALIZED: &str =
    "The upgrade is finalized. No member can return to a release with older formats.\n";

pub(super) async fn run(verb: &str, flags: Flags<'_>) -> Result<(), Failure> {
    // Otherwise `--yes false` would finalize.
    if !flags.arguments().is_empty() {
        return Err(Failure::arguments(format!(
            "upgrade {verb} takes no arguments"
        )));
    }
    let printer = connect::printer(flags)?;
    let is_json = printer.is_json()?;
    let client = connect::client(flags, Patience::Short).await?;
    let status = client
        .upgrade_status(UpgradeStatusRequest {})
        .await
        .map_err(failure)?;
    if verb == "status" {
        return match is_json {
            true => output::write_json(&status_json(&status)),
            false => output::write(status_text(printer, &status).as_bytes()),
        };
    }
    let (mut level, mut was_finalized) = (status.level, is_finalized(&status));
    if !was_finalized {
        let problems = problems(&status);
        if !problems.is_empty() {
            let text = format!("the upgrade was not finalized\n{}", problems.trim_end());
            return Err(Failure::new(STATUS_ERROR, text));
        }
        if !flags.switch("yes")? {
            crate::question::confirm_at_terminal(QUESTION).await?;
        }
        let reply = client
            .finalize_upgrade(FinalizeRequest {})
            .await
            .map_err(finalize_failure)?;
        (level, was_finalized) = (reply.level, reply.was_finalized);
    }
    match (is_json, was_finalized) {
        (true, _) => output::write_json(
            &json!({"finalized": true, "was_finalized": was_finalized, "level": level}),
        ),
        (false, true) => output::write(b"The upgrade was finalized already.\n"),
        (false, false) => output::write(FINALIZED.as_bytes()),
    }
}

fn is_finalized(status: &UpgradeStatusResponse) -> bool {
    status.level >= status.release_level
}

/// A line for each member that is not ready.
fn problems(status: &UpgradeStatusResponse) -> String {
    let unready = status.members.iter().filter(|it| !it.obstacle.is_empty());
    let line = |it: &MemberRelease| {
        let text = format!("{} ({:x}) {}", it.name, it.id, it.obstacle);
        format!("Problem: member {}\n", plain(text.trim_start().as_bytes()))
    };
    unready.map(line).collect()
}

fn status_text(printer: Printer, status: &UpgradeStatusResponse) -> String {
    let cell = |text: &str| plain(if text.is_empty() { "-" } else { text }.as_bytes());
    let row = |it: &MemberRelease| vec![cell(&it.name), format!("{:x}", it.id), cell(&it.version)];
    let rows: Vec<_> = status.members.iter().map(row).collect();
    let table = printer.rows(&["MEMBER", "ID", "QUOIN VERSION"], &rows);
    let problems = problems(status);
    if is_finalized(status) {
        return format!("{table}\n{FINALIZED}{problems}");
    }
    let next = match problems.is_empty() {
        true => "Next: when you need no rollback, run `quoinctl upgrade finalize`\n",
        false => &problems,
    };
    format!("{table}\nThe upgrade is not finalized.\n{next}")
}

fn status_json(status: &UpgradeStatusResponse) -> serde_json::Value {
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let members = status.members.iter().map(|it| {
        json!({
            "id": it.id,
            "name": it.name,
            "version": given(&it.version),
            "obstacle": given(&it.obstacle),
        })
    });
    json!({
        "finalized": is_finalized(status),
        "level": status.level,
        "release_level": status.release_level,
        "members": members.collect::<Vec<_>>(),
    })
}

fn failure(error: Error) -> Failure {
    match &error {
        Error::Server(refusal) if refusal.code == Code::Unimplemented => Failure::new(
            STATUS_ERROR,
            "an endpoint is an etcd or a Quoin before 0.8.0\nNext: `quoinctl endpoint status \
             --cluster --quoin-version` shows which members to upgrade",
        ),
        _ => error.into(),
    }
}

/// An operator who took a timeout for a refusal might roll a finalized member back.
fn finalize_failure(error: Error) -> Failure {
    let text = format!(
        "{}\nNext: `quoinctl upgrade status` shows whether the upgrade is finalized",
        describe(&error)
    );
    Failure::new(STATUS_ERROR, text)
}
