//! archive extract: the state at a point, as an ordinary snapshot file.

use std::path::PathBuf;

use quoin_offline::KeyFile;
use serde_json::json;

use crate::failure::Failure;
use crate::files::{aside, part};
use crate::flags::Flags;
use crate::past::archive::point::Point;
use crate::past::archive::source::{Source, shell_word};
use crate::past::moment;
use crate::{connect, output};

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let [place, file] = &flags.texts()[..] else {
        return Err(Failure::arguments(
            "archive extract expects the archive's URL, and a file to write",
        ));
    };
    let (mut source, path) = (Source::new(flags, place)?, PathBuf::from(file));
    if file.is_empty() || path.is_dir() {
        return Err(Failure::arguments(
            "archive extract writes a file; give its name, not a directory",
        ));
    }
    source
        .work_directory
        .get_or_insert_with(|| part::folder(&path).to_owned());
    let (target, is_json) = (moment::target(flags)?, connect::printer(flags)?.is_json()?);
    let key = if flags.switch("plain")? {
        None
    } else {
        source.key.clone()
    };
    let key_id = key.as_ref().map(KeyFile::id);
    let (bump, point, bytes) = aside(move || {
        let catalogs = source.catalogs()?;
        let catalog = source.choose(&catalogs, target)?;
        let (point, bytes) = part::write(&path, key.as_ref(), |out| {
            Point::read(&source, &catalog, target, |past, told| past.save(out, told))
        })?;
        Ok((point.bump(&catalogs), point, bytes))
    })
    .await?;
    point.warn_of_rows();
    if is_json {
        let mut fields = point.json();
        (fields["file"], fields["bytes"]) = (json!(file), json!(bytes));
        (fields["key"], fields["bump_revision"]) = (json!(key_id), json!(bump));
        return output::write_json(&fields);
    }
    let (seal, key_flag) = match key_id {
        Some(id) => (
            format!("sealed with key {id}"),
            format!(
                " --encryption-key-file={}",
                shell_word(flags.text("encryption-key-file"))
            ),
        ),
        None => ("not sealed".to_owned(), String::new()),
    };
    let text = format!(
        "Extracted {point}.\n{file} has {} and is {seal}.\n\
         Next, for each member, with its --data-dir, --name, --initial-* flags and a new token:\n  \
         quoinctl snapshot restore {}{key_flag} --bump-revision={bump} --mark-compacted \
         --initial-cluster-token=NEW_TOKEN\n",
        output::size(bytes),
        shell_word(file),
    );
    output::write(text.as_bytes())
}
