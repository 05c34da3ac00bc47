//! status: one screen that says whether the cluster is well.

mod disks;
mod inquiry;
mod metrics;
mod pages;
mod problems;
mod report;
mod survey;
#[cfg(test)]
mod tests;

use quoin_client::Config;

use self::survey::Survey;
use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_CONNECTION, STATUS_ERROR, is_outage};
use crate::flags::Flags;
use crate::output;
use crate::progress::Progress;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    if !flags.arguments().is_empty() {
        return Err(Failure::arguments("status takes no arguments"));
    }
    let printer = connect::printer(flags)?;
    let is_json = printer.is_json()?;
    let survey = take_survey(flags).await?;
    let findings = problems::of(&survey);
    match is_json {
        true => output::write_json(&report::json(&survey, &findings))?,
        false => output::write(report::text(printer, &survey, &findings).as_bytes())?,
    }
    if survey.members.iter().all(|it| it.answer.is_none()) {
        let endpoints = survey.members.into_iter().map(|it| it.endpoint).collect();
        Err(Failure::new(STATUS_CONNECTION, "").suspecting(endpoints))
    } else if !survey.has_quorum() {
        Err(Failure::new(STATUS_CONNECTION, ""))
    } else if findings.iter().any(problems::is_problem) {
        Err(Failure::new(STATUS_ERROR, ""))
    } else {
        Ok(())
    }
}

async fn take_survey(flags: Flags<'_>) -> Result<Survey, Failure> {
    let config = connect::config(flags, Patience::Short)?;
    let _progress = Progress::start("asking the members");
    let mut client = connect::inspector(flags, config.clone())?;
    let has_user = config.credentials.is_some();
    if has_user && let Err(error) = client.login().await {
        if !is_outage(&error) {
            return Err(Failure::from(error).with_status(STATUS_CONNECTION));
        }
        // A login needs a quorum, and the metrics do not.
        let credentials = None;
        client = connect::inspector(
            flags,
            Config {
                credentials,
                ..config
            },
        )?;
    }
    let mut survey = inquiry::survey(&client).await;
    survey.is_login_stuck = has_user && client.config().credentials.is_none();
    let urls = flags
        .text("metrics-endpoints")
        .split(',')
        .filter(|it| !it.is_empty());
    let sources: Result<Vec<_>, _> = urls.map(|it| client.with_endpoints([it])).collect();
    pages::add(&mut survey, &sources.map_err(quoin_client::Error::from)?).await;
    disks::try_out(&mut survey).await;
    Ok(survey)
}
