//! Stable names for those of Quoin's own refusals on which programs act.
//!
//! A member sends the name beside the text, in the status's metadata and in the JSON gateway's
//! field `reason`. Released programs match the texts, so those stay as they are.

use tonic::Status;
use tonic::metadata::MetadataValue;

/// Why Quoin refused a call. etcd's own errors have none, because their texts are its API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// The cluster is a standby, and its source takes this call.
    Standby,
    /// The cluster has no whole copy of its source yet.
    Seeding,
    /// The cluster's standby has taken over.
    Deposed,
    /// The state of a migration or a standby keeps the cluster from serving the call.
    Moving,
    /// Another command of the Move service is under way.
    MoveBusy,
    /// The source is not the cluster that the standby has copied.
    Refounded,
    /// The time is before the oldest time mark.
    NoTimeMark,
}

/// Each reason, its name, and the words by which releases up to 0.8.1 tell it.
/// The first match wins.
const TABLE: [(Reason, &str, &str); 7] = [
    (Reason::Standby, "standby", "this standby serves only"),
    (Reason::Seeding, "seeding", "is copying its source"),
    (Reason::Deposed, "deposed", "standby has taken over"),
    (Reason::MoveBusy, "move-busy", "another verb is under way"),
    (Reason::Refounded, "refounded", "founded anew since"),
    (Reason::NoTimeMark, "no-time-mark", "no time mark is that"),
    (Reason::Moving, "moving", "see `quoinctl move status`"),
];

impl Reason {
    /// The metadata key of the name.
    pub const KEY: &str = "quoin-reason";

    /// The name that is sent.
    pub fn name(self) -> &'static str {
        let row = TABLE.iter().find(|(reason, ..)| *reason == self);
        row.map_or("", |(_, name, _)| name)
    }

    /// `None` for a name of a later release.
    pub fn named(name: &str) -> Option<Self> {
        let row = TABLE.iter().find(|(_, known, _)| *known == name);
        row.map(|(reason, ..)| *reason)
    }

    /// The reason of a refusal, also if an older member or a proxy has sent only the text.
    pub fn of(status: &Status) -> Option<Self> {
        match status.metadata().get(Self::KEY) {
            Some(name) => Self::named(name.to_str().ok()?),
            None => Self::of_text(status.message()),
        }
    }

    /// The reason of a refusal of which only the text is known.
    pub fn of_text(text: &str) -> Option<Self> {
        // Only a refusal of a revert quotes a client's text, and it begins with the key.
        let text = (text.strip_prefix("quoin: ")).filter(|it| !it.starts_with("key "))?;
        let row = TABLE.iter().find(|(.., words)| text.contains(words));
        row.map(|(reason, ..)| *reason)
    }

    /// Adds this reason to `status`.
    pub fn attach(self, mut status: Status) -> Status {
        let name = MetadataValue::from_static(self.name());
        status.metadata_mut().insert(Self::KEY, name);
        status
    }
}

/// The words in a finding of the Move service that say that a cut or a return was begun and undone.
/// A new field in that message would break its literals.
pub const FELL_BACK: &str = "fell back";

/// The words in a finding that show that the leader knows of a request for reverse replication.
pub const UNFENCED: &str = "reverse replication leaves etcd without a fence";

/// The words in a move's next step that say that `way_back_until` no longer holds.
#[doc(hidden)]
pub const NO_TIME_LIMIT: &str = "the way back has no time limit";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_decides_whatever_the_text_says() {
        for (reason, ..) in TABLE {
            let reworded = reason.attach(Status::unavailable("quoin: no time mark is that old"));
            let sent = reworded.into_http::<()>();
            let received = Status::from_header_map(sent.headers()).unwrap();
            assert_eq!(Reason::of(&received), Some(reason));
        }
    }

    #[test]
    fn a_key_cannot_pass_for_a_reason() {
        let text = "quoin: key \"this standby serves only\" changed at revision 7";
        assert_eq!(Reason::of_text(text), None);
    }
}
