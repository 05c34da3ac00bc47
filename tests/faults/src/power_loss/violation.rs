//! What is wrong with an image, and of which kind that is.
//!
//! Kinds are what tells a planted loss from another reason: see [`super::Plant`].

use std::fmt;

use quoin_server::offline::OfflineError;

/// What shows that something is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The log cannot be opened, or not be applied to the state.
    Log,
    /// The state cannot be opened or read.
    State,
    /// Something acknowledged is missing.
    Missing,
    /// Something is held that was never written, or not so.
    Untrue,
    /// A member that was started on it does not serve what it has to.
    Started,
    /// An encrypted member wrote a key or a value in plain text.
    Plaintext,
    /// It does not open for a reason that is neither in the log nor in the state.
    Other,
}

/// One thing that is wrong with an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wrong {
    /// Its kind.
    pub kind: Kind,
    /// What it is.
    pub text: String,
}

/// An image with something wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The folder that it is kept in, or before which record it was made.
    pub place: String,
    /// What is wrong with it.
    pub wrong: Vec<Wrong>,
}

impl Kind {
    /// Something wrong of this kind.
    pub(super) fn because(self, text: impl Into<String>) -> Wrong {
        Wrong {
            kind: self,
            text: text.into(),
        }
    }
}

impl From<&OfflineError> for Kind {
    fn from(error: &OfflineError) -> Self {
        match error {
            // By a process that is being started: nothing is wrong with the image.
            OfflineError::Log(error) if error.is_locked() => Self::Other,
            OfflineError::Log(_) | OfflineError::Unusable(_) => Self::Log,
            OfflineError::Backend(_) | OfflineError::State { .. } => Self::State,
            _ => Self::Other,
        }
    }
}

impl Violation {
    /// Whether something of these kinds is wrong.
    pub(super) fn is_of(&self, kinds: &[Kind]) -> bool {
        self.wrong.iter().any(|wrong| kinds.contains(&wrong.kind))
    }

    /// Everything that is wrong, in a line.
    pub(super) fn text(&self) -> String {
        let texts: Vec<_> = self.wrong.iter().map(|wrong| wrong.text.as_str()).collect();
        texts.join("; ")
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.place, self.text())
    }
}
