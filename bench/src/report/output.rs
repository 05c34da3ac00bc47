//! Writes every report.
//!
//! The project's targets guide its developers, and tell a report's reader nothing. So a table puts
//! them last, from a column whose heading begins with "target", and only the terminal shows those.

use std::{fs, path::Path};

use crate::progress::{note, print};
use crate::{Error, Result};

/// Prints the whole page, and writes it without targets.
pub(crate) fn publish(path: &Path, page: &str) -> Result<()> {
    print(page);
    save(path, page)?;
    note(&format!("wrote {}", path.display()));
    Ok(())
}

/// Writes the page without targets.
pub(crate) fn save(path: &Path, page: &str) -> Result<()> {
    fs::write(path, without_targets(page)).map_err(Error::io(path.display().to_string()))
}

pub(crate) fn save_plot(path: &Path, svg: &str) -> Result<()> {
    fs::write(path, svg).map_err(Error::io(path.display().to_string()))?;
    note(&format!("wrote {}", path.display()));
    Ok(())
}

/// The page as its file has it. A table that begins with the targets is left out.
pub(super) fn without_targets(page: &str) -> String {
    let blocks = page.trim_end().split("\n\n").filter_map(|block| {
        let headings = block.lines().next().and_then(|it| it.strip_prefix('|'));
        let mut headings = headings.unwrap_or_default().split('|');
        match headings.position(|it| it.starts_with(" target")) {
            None => Some(block.to_owned()),
            Some(0) => None,
            Some(count) => {
                let cut = |line: &str| String::from_iter(line.split_inclusive('|').take(count + 1));
                Some(Vec::from_iter(block.lines().map(cut)).join("\n"))
            }
        }
    });
    Vec::from_iter(blocks).join("\n\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_everything_but_targets_and_verdicts() {
        let kept = "A target cluster.\n\n| a | b |\n| - | - |\n| target | 1 |\n\n";
        let page = format!(
            "{kept}| target | |\n| - | - |\n| <= 1 | met |\n\n\
             | a | b | target, % | |\n| - | - | - | - |\n| | 2 | <= 1 | **MISSED** |\n\n"
        );
        let expected = format!("{kept}| a | b |\n| - | - |\n| | 2 |\n");
        assert_eq!(without_targets(&page), expected);
    }
}
