//! A point in the past as people type it: a revision, a time or a backup file.

use std::path::PathBuf;
use std::time::Duration;

use chrono::{DateTime, Local, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat, TimeDelta};
use quoin_base::config::parse_unsigned_duration;
use quoin_client::Client;
use quoin_client::proto::quoinapipb::{MovePhase, MoveStatusRequest, RevisionAtRequest};
use quoin_offline::archive::{Position, Target};

use super::zone;
use crate::failure::Failure;
use crate::flags::Flags;

/// Milliseconds by which the clock that gave a time may be ahead of this one.
const CLOCK_SKEW_MAX: i64 = 5000;

const UNKNOWN_FORM: &str = "neither a revision, nor a time such as 2026-01-31T14:05:00Z, 14:05, \
    10m or 2d, nor a file that exists";

const UNKNOWN_ZONE: &str = "the time zone in TZ cannot be loaded; install tzdata, or add \
    the offset, as in 2026-01-31T14:05:00+01:00";

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    Revision(i64),
    /// Milliseconds since 1970.
    Time(i64),
    Backup(PathBuf),
    /// A point to look up in an archive.
    Archived(Target),
}

impl Moment {
    /// The value of the flag `name`; `None` if it is not given.
    pub(crate) fn of_flag(flags: Flags<'_>, name: &str) -> Result<Option<Self>, Failure> {
        if !flags.is_given(name) {
            return Ok(None);
        }
        let text = flags.text(name);
        let moment = Self::parse(text, Local::now());
        moment
            .map(Some)
            .map_err(|reason| refusal(name, text, reason))
    }

    /// Like [`Self::of_flag`], in a verb that has `--archive`.
    pub(crate) fn of_past_flag(flags: Flags<'_>, name: &str) -> Result<Option<Self>, Failure> {
        if !flags.is_given("archive") || !flags.is_given(name) {
            return Self::of_flag(flags, name);
        }
        target_of(flags, name).map(|target| Some(Self::Archived(target)))
    }

    fn parse(text: &str, now: DateTime<Local>) -> Result<Self, &'static str> {
        if let Ok(revision) = text.parse() {
            return match revision {
                1.. => Ok(Self::Revision(revision)),
                _ => Err("revisions begin at 1"),
            };
        }
        if let Ok(time) = DateTime::parse_from_rfc3339(text) {
            return Ok(Self::Time(time.timestamp_millis()));
        }
        if let Some(age) = parse_age(text) {
            let time = TimeDelta::from_std(age)
                .ok()
                .and_then(|age| now.checked_sub_signed(age));
            return Ok(Self::Time(
                time.ok_or("that is too long ago")?.timestamp_millis(),
            ));
        }
        let spaced = text.replacen('T', " ", 1);
        let local = ["%H:%M:%S%.f", "%H:%M"].into_iter().find_map(|clock| {
            let today =
                NaiveTime::parse_from_str(text, clock).map(|it| now.date_naive().and_time(it));
            let dated = NaiveDateTime::parse_from_str(&spaced, &format!("%Y-%m-%d {clock}"));
            today.or(dated).ok()
        });
        let midnight = || Some(text.parse::<NaiveDate>().ok()?.and_time(NaiveTime::MIN));
        let local = local.or_else(midnight);
        match local.map(|local| local.and_local_timezone(Local).single()) {
            Some(_) if !zone::is_known() => Err(UNKNOWN_ZONE),
            Some(Some(time)) => Ok(Self::Time(time.timestamp_millis())),
            Some(None) => Err("the clocks changed at that time; add the offset, as in RFC 3339"),
            None if PathBuf::from(text).exists() => Ok(Self::Backup(text.into())),
            None => Err(UNKNOWN_FORM),
        }
    }

    /// The revision that this stands for. Says on stderr which one a time is.
    pub(crate) async fn revision(&self, client: &Client) -> Result<i64, Failure> {
        match *self {
            Self::Revision(revision) => Ok(revision),
            Self::Time(time) => {
                let found = client.revision_at(RevisionAtRequest { time }).await?;
                let (revision, marked) = (found.revision, time_text(found.marked_time));
                crate::complain(&format!(
                    "Using revision {revision}, the state at {marked}."
                ));
                warn_if_copied(client, revision).await;
                Ok(revision)
            }
            Self::Backup(_) | Self::Archived(_) => Err(Failure::arguments(
                "a backup can only be --from of diff, or --to of revert",
            )),
        }
    }
}

/// Warns that a time may have given too old a `revision`.
pub(crate) async fn warn_if_copied(client: &Client, revision: i64) {
    if let Ok(status) = client.move_status(MoveStatusRequest {}).await
        && (revision < status.cut_revision
            || matches!(status.phase(), MovePhase::Following | MovePhase::Cutting))
    {
        crate::complain(
            "Warning: this cluster may have followed another at that time, and dates such writes \
             by their arrival. If it lagged, this state lacks earlier writes.",
        );
    }
}

/// `--to` of a verb that restores from an archive.
pub(crate) fn target(flags: Flags<'_>) -> Result<Target, Failure> {
    target_of(flags, "to")
}

fn target_of(flags: Flags<'_>, name: &str) -> Result<Target, Failure> {
    let (text, now) = (flags.text(name), Local::now());
    if text == "latest" {
        return Ok(Target::Latest);
    }
    if let Some((revision, index)) = text.split_once('.')
        && let (Ok(revision @ 1..), Ok(index)) = (revision.parse(), index.parse())
    {
        return Ok(Target::Position(Position { revision, index }));
    }
    let latest = now.timestamp_millis() + CLOCK_SKEW_MAX;
    let target = match Moment::parse(text, now) {
        Ok(Moment::Revision(revision)) => Ok(Target::Revision(revision)),
        Ok(Moment::Time(time)) if time <= latest => Ok(Target::Time(time)),
        Ok(Moment::Time(_)) => Err("that is in the future; `latest` is the end of the archive"),
        Ok(_) | Err(UNKNOWN_FORM) => Err(
            "neither a revision, nor a time such as 2026-01-31T14:05:00Z, 14:05 or 10m, nor latest",
        ),
        Err(reason) => Err(reason),
    };
    target.map_err(|reason| refusal(name, text, reason))
}

/// Does not repeat a URL, which may hold a secret.
fn refusal(name: &str, text: &str, reason: &str) -> Failure {
    Failure::arguments(match text.contains("://") {
        true => format!("--{name} takes no URL; history, diff and revert take one as --archive"),
        false => format!("--{name} {text:?}: {reason}"),
    })
}

/// `10m`, `2d`, `1d12h`, `5 m ago`: a duration of Go, after any days of 24 hours.
fn parse_age(text: &str) -> Option<Duration> {
    parse_unsigned_duration(&text.trim_end_matches(" ago").replace(' ', ""))
}

/// A time in milliseconds as local RFC 3339, which the flags take back.
pub(crate) fn time_text(time: i64) -> String {
    let time = DateTime::from_timestamp_millis(time).unwrap_or_default();
    (time.with_timezone(&Local)).to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use chrono::TimeZone as _;

    use super::*;

    #[test]
    fn every_form_of_a_time_names_the_same_moment() {
        let now = Local.with_ymd_and_hms(2026, 1, 31, 14, 15, 0).unwrap();
        let time = now.timestamp_millis() - 600_000;
        let printed = time_text(time);
        for text in [
            "10m",
            "10m ago",
            "14:05",
            "14:05:00.0",
            "2026-01-31 14:05",
            "2026-01-31T14:05:00",
            &printed,
        ] {
            assert_eq!(Moment::parse(text, now), Ok(Moment::Time(time)), "{text}");
        }
        for (text, hours) in [("1d", 24), ("90 d", 2160), ("1d12h ago", 36), ("0.5d", 12)] {
            let time = now.timestamp_millis() - hours * 3_600_000;
            assert_eq!(Moment::parse(text, now), Ok(Moment::Time(time)), "{text}");
        }
        let midnight = Moment::parse("2026-01-31 00:00", now);
        assert_eq!(Moment::parse("2026-01-31", now), midnight);
        assert_eq!(Moment::parse("1405", now), Ok(Moment::Revision(1405)));
        assert_eq!(Moment::parse(".", now), Ok(Moment::Backup(".".into())));
        for text in [
            "",
            "0",
            "-3",
            "25:00",
            "yesterday",
            "d",
            "1h2d",
            "1d2",
            "-1d",
            "9999999999999h",
        ] {
            Moment::parse(text, now).unwrap_err();
        }
    }
}
