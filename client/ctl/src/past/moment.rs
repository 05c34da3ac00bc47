//! A point in the past as people type it: a revision, a time or a backup file.

use std::path::PathBuf;
use std::time::Duration;

use chrono::{DateTime, Local, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat, TimeDelta};
use quoin_base::config::parse_unsigned_duration;
use quoin_client::proto::quoinapipb::{MovePhase, MoveStatusRequest, RevisionAtRequest};
use quoin_client::{Client, Error};
use quoin_offline::archive::{Position, Target};
use tonic::Code;

use super::zone;
use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;

/// Milliseconds by which the clock that gave a time may be ahead of this one.
const CLOCK_SKEW_MAX: i64 = 5000;
/// An age is not meant more exactly than to this part.
const AGE_MARGIN_DIVISOR: i64 = 1000;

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

/// Refuses an age or a time of day in one of the flags `names`, if it means another moment by the
/// cluster's clock than by this machine's. Either clock may be the wrong one.
pub(crate) async fn check_clock(
    flags: Flags<'_>,
    names: &[&str],
    client: &Client,
) -> Result<(), Failure> {
    for &name in names.iter().filter(|name| flags.is_given(name)) {
        let (text, asked) = (flags.text(name), Local::now());
        // A revision, or a time with its date, is the same by any clock.
        if !is_misread(text, asked, TimeDelta::days(36_500)) {
            continue;
        }
        let present = match client
            .revision_at(RevisionAtRequest { time: i64::MAX })
            .await
        {
            // etcd and releases before 0.12.19 do not tell their time.
            Err(Error::Server(it)) if matches!(it.code, Code::Unimplemented | Code::OutOfRange) => {
                return Ok(());
            }
            present => present?,
        };
        let (theirs, answered) = (present.marked_time, Local::now().max(asked));
        let own = theirs.clamp(asked.timestamp_millis(), answered.timestamp_millis());
        let lead = TimeDelta::try_milliseconds(theirs.saturating_sub(own));
        if lead.is_none_or(|lead| is_misread(text, asked, lead)) {
            return Err(Failure::new(
                STATUS_ERROR,
                format!(
                    "--{name} {text:?}: this machine's clock shows {}, but the cluster's {}; \
                     correct the wrong clock, or give a revision or a time with its date",
                    time_text(own),
                    time_text(theirs)
                ),
            ));
        }
    }
    Ok(())
}

/// Whether a clock that is ahead of `now` by `lead` takes `text` for a clearly different time.
fn is_misread(text: &str, now: DateTime<Local>, lead: TimeDelta) -> bool {
    let other = now
        .checked_add_signed(lead)
        .map(|it| Moment::parse(text, it));
    let (Ok(Moment::Time(time)), Some(Ok(Moment::Time(other)))) = (Moment::parse(text, now), other)
    else {
        return false;
    };
    let margin = (now.timestamp_millis() - time) / AGE_MARGIN_DIVISOR;
    (time - other).abs() > margin.max(CLOCK_SKEW_MAX)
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
    fn only_a_time_that_the_difference_of_the_clocks_moves_is_misread() {
        let now = Local.with_ymd_and_hms(2026, 1, 15, 12, 0, 0).unwrap();
        for (text, lead_seconds, expected) in [
            ("5m", 4, false),
            ("5m", -600, true),
            ("2d", 60, false),
            ("2d", 600, true),
            ("11:00", 600, false),
            ("11:00", 86_400, true),
            ("2026-01-15 11:00", 86_400, false),
            ("17", 86_400, false),
        ] {
            let lead = TimeDelta::seconds(lead_seconds);
            assert_eq!(is_misread(text, now, lead), expected, "{text} by {lead}");
        }
    }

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
