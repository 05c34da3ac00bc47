//! status: one screen that says whether the cluster is well.

mod disks;
mod inquiry;
mod pages;
mod problems;
mod report;
mod space;
mod survey;
#[cfg(test)]
mod tests;

use quoin_client::{Client, Config, Error};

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
    let credentials = None;
    let anonymous = connect::inspector(
        flags,
        Config {
            credentials,
            ..config.clone()
        },
    )?;
    let urls = flags.text("metrics-endpoints").split(',');
    let sources = each_alone(&anonymous, urls.filter(|it| !it.is_empty()))?;
    let user = connect::inspector(flags, config)?;
    let no_login = log_in(&user, &anonymous, &sources).await?;
    let mut survey = inquiry::survey(if no_login.is_some() {
        &anonymous
    } else {
        &user
    })
    .await;
    survey.no_login = no_login;
    pages::add(&mut survey, &sources).await;
    inquiry::confirm_quorum(&mut survey).await;
    disks::try_out(&mut survey).await;
    space::add_prefixes(&mut survey, &user).await;
    Ok(survey)
}

/// Returns why the survey has to do without the password, as the metrics can.
async fn log_in(
    user: &Client,
    anonymous: &Client,
    sources: &[Client],
) -> Result<Option<&'static str>, Failure> {
    if user.config().credentials.is_none() {
        return Ok(None);
    }
    let endpoints = each_alone(anonymous, anonymous.endpoints())?;
    if pages::show_full_volume(endpoints.iter().chain(sources)).await {
        return Ok(Some(
            "a login is a write, and would stop a member whose volume is full",
        ));
    }
    match user.login().await {
        Ok(()) => Ok(None),
        Err(error) if is_outage(&error) => Ok(Some(
            "the login got no answer, as without a quorum or with a disk that hangs",
        )),
        Err(error) => Err(Failure::from(error).with_status(STATUS_CONNECTION)),
    }
}

fn each_alone<'a>(
    client: &Client,
    urls: impl Iterator<Item = &'a str>,
) -> Result<Vec<Client>, Error> {
    urls.map(|it| Ok(client.with_endpoints([it])?)).collect()
}
