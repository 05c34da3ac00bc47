//! The table of error texts.

use super::*;

#[test]
fn texts_are_unique_and_carry_an_error_code() {
    let mut texts: Vec<_> = TABLE.iter().map(|(text, _)| *text).collect();
    texts.sort_unstable();
    texts.dedup();
    assert_eq!(texts.len(), TABLE.len());
    assert!(TABLE.iter().all(|(_, code)| *code != Code::Ok));
}
