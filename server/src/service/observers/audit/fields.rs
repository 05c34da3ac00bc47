//! The fields of one line, and the rules for a client's text in them.

use std::fmt::Write as _;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Map, Value};

/// Longest key or name in a line.
pub(super) const TEXT_BYTES_MAX: usize = 1024;

/// A JSON object, in the order of insertion.
#[derive(Debug, Default)]
pub(super) struct Fields(Map<String, Value>);

impl Fields {
    /// The fields that name a key or a range.
    pub(super) fn of_range(key: &[u8], range_end: &[u8]) -> Self {
        let mut fields = Self::default();
        fields.set_text("key", key);
        if !range_end.is_empty() {
            fields.set_text("range_end", range_end);
        }
        fields
    }

    /// Sets a field; `None` removes it.
    pub(super) fn set(&mut self, name: &str, value: impl Into<Value>) {
        match value.into() {
            Value::Null => self.0.shift_remove(name),
            value => self.0.insert(name.to_owned(), value),
        };
    }

    /// Sets a field that is absent when false.
    pub(super) fn set_flag(&mut self, name: &str, is_set: bool) {
        self.set(name, is_set.then_some(true));
    }

    /// Sets the id of a member or a lease, in hexadecimal.
    pub(super) fn set_id(&mut self, name: &str, id: impl std::fmt::LowerHex) {
        self.set(name, format!("{id:x}"));
    }

    /// Sets `keys` to one key or range.
    pub(super) fn set_range(&mut self, key: &[u8], range_end: &[u8]) {
        self.set("keys", vec![Self::of_range(key, range_end)]);
    }

    /// Sets text of a client's choice, cut to [`TEXT_BYTES_MAX`].
    pub(super) fn set_text(&mut self, name: &str, bytes: impl AsRef<[u8]>) {
        self.set_cut(name, bytes.as_ref(), TEXT_BYTES_MAX);
    }

    /// Sets `bytes` as `name`, or as `name_base64` if they are not UTF-8. If they are cut,
    /// `name_bytes` has their length.
    pub(super) fn set_cut(&mut self, name: &str, bytes: &[u8], bytes_max: usize) {
        match std::str::from_utf8(bytes) {
            Ok(text) => self.set(name, &text[..text.floor_char_boundary(bytes_max)]),
            Err(_) => {
                let start = STANDARD.encode(&bytes[..bytes.len().min(bytes_max)]);
                self.set(&format!("{name}_base64"), start);
            }
        }
        if bytes.len() > bytes_max {
            self.set(&format!("{name}_bytes"), bytes.len());
        }
    }

    /// Adds the fields of `other`, which replace those of the same name.
    pub(super) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// The object as JSON in which no character acts on a terminal or an editor.
    pub(super) fn into_line(self) -> String {
        let json = Value::from(self).to_string();
        if !json.contains(is_invisible) {
            return json;
        }
        let mut line = String::with_capacity(json.len());
        for character in json.chars() {
            if !is_invisible(character) {
                line.push(character);
                continue;
            }
            for unit in character.encode_utf16(&mut [0; 2]) {
                // Writing to a string cannot fail.
                let _ = write!(line, "\\u{unit:04x}");
            }
        }
        line
    }
}

impl From<Fields> for Value {
    fn from(fields: Fields) -> Self {
        Self::Object(fields.0)
    }
}

/// Controls, line separators, and the characters that change the direction of text or have no
/// width. JSON itself escapes only those below U+0020.
fn is_invisible(character: char) -> bool {
    matches!(
        character,
        '\u{7f}'..='\u{9f}'
            | '\u{ad}'
            | '\u{61c}'
            | '\u{180e}'
            | '\u{200b}'..='\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{feff}'
            | '\u{fff9}'..='\u{fffb}'
            | '\u{e0000}'..='\u{e007f}'
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_are_escaped_and_read_back_unchanged() {
        let key = "\x1b\x7f\u{85}\u{9b}\u{61c}\u{2028}\u{202e}\u{2066}\u{e0041}\\\u{e9}\u{4e2d}";
        let line = Fields::of_range(key.as_bytes(), b"").into_line();
        let escaped = r"\u001b\u007f\u0085\u009b\u061c\u2028\u202e\u2066\udb40\udc41\\";
        assert_eq!(line, format!("{{\"key\":\"{escaped}\u{e9}\u{4e2d}\"}}"));
        assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["key"], key);
    }
}
