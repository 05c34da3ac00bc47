//! A point in the past as people type it: a revision, a time or a backup file.

use std::path::PathBuf;

use chrono::{DateTime, Local, NaiveDateTime, NaiveTime, SecondsFormat, TimeDelta};
use quoin_client::Client;
use quoin_client::proto::quoinapipb::RevisionAtRequest;

use crate::failure::Failure;
use crate::flags::{Flags, parse_duration};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Moment {
    Revision(i64),
    /// Milliseconds since 1970.
    Time(i64),
    Backup(PathBuf),
}

impl Moment {
    /// The value of the flag `name`; `None` if it is not given.
    pub(super) fn of_flag(flags: Flags<'_>, name: &str) -> Result<Option<Self>, Failure> {
        if !flags.is_given(name) {
            return Ok(None);
        }
        let text = flags.text(name);
        let moment = Self::parse(text, Local::now());
        moment
            .map(Some)
            .map_err(|reason| Failure::arguments(format!("--{name} {text:?}: {reason}")))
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
        if let Some(age) = parse_duration(text.trim_end_matches(" ago")) {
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
        match local.map(|local| local.and_local_timezone(Local).single()) {
            Some(Some(time)) => Ok(Self::Time(time.timestamp_millis())),
            Some(None) => Err("the clocks changed at that time; add the offset, as in RFC 3339"),
            None if PathBuf::from(text).exists() => Ok(Self::Backup(text.into())),
            None => Err(
                "neither a revision, nor a time such as 2026-01-31T14:05:00Z, 14:05 or \
                         10m, nor a file that exists",
            ),
        }
    }

    /// The revision that this stands for. Says on stderr which one a time is.
    pub(super) async fn revision(&self, client: &Client) -> Result<i64, Failure> {
        match *self {
            Self::Revision(revision) => Ok(revision),
            Self::Time(time) => {
                let found = client.revision_at(RevisionAtRequest { time }).await?;
                let (revision, marked) = (found.revision, time_text(found.marked_time));
                crate::complain(&format!(
                    "Using revision {revision}, the state at {marked}."
                ));
                Ok(revision)
            }
            Self::Backup(_) => Err(Failure::arguments(
                "a backup can only be --from of diff, or --to of revert",
            )),
        }
    }
}

/// A time in milliseconds as local RFC 3339, which the flags take back.
pub(super) fn time_text(time: i64) -> String {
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
        assert_eq!(Moment::parse("1405", now), Ok(Moment::Revision(1405)));
        assert_eq!(Moment::parse(".", now), Ok(Moment::Backup(".".into())));
        for text in ["", "0", "-3", "25:00", "yesterday", "9999999999999h"] {
            Moment::parse(text, now).unwrap_err();
        }
    }
}
