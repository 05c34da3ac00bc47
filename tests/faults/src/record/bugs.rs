//! A bug that a run has found, and what became of it: written by hand.

use serde::{Deserialize, Serialize};

/// One bug of the product, found by the harness and mended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bug {
    /// What was seen.
    pub seen: String,
    /// The command that saw it, with its seed where there is one.
    pub by: String,
    /// Why.
    pub cause: String,
    /// The commit that mended it; the subject where the id is not known yet.
    pub commit: String,
    /// The test that keeps it away, `path::name`.
    pub test: String,
}
