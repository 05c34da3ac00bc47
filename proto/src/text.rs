//! Keys and values as text.

use std::str::{Utf8Error, from_utf8};

use crate::mvccpb::KeyValue;

impl KeyValue {
    /// The key as text.
    ///
    /// # Errors
    /// It is not UTF-8.
    pub fn key_str(&self) -> Result<&str, Utf8Error> {
        from_utf8(&self.key)
    }

    /// The value as text.
    ///
    /// # Errors
    /// It is not UTF-8.
    pub fn value_str(&self) -> Result<&str, Utf8Error> {
        from_utf8(&self.value)
    }
}
