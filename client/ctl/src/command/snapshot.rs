//! snapshot save
//!
//! The copy is written to a temporary name beside its own and renamed once it
//! is whole and on disk, so that a file with the right name is always usable.

use quoin_offline::KeyFile;

use crate::failure::Failure;
use crate::files::download::save;
use crate::flags::Flags;
use crate::stream_target;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let texts = flags.texts();
    let [path] = &texts[..] else {
        return Err(Failure::arguments(
            "snapshot save expects one argument <filename>",
        ));
    };
    let key = crate::files::key(flags)?;
    let key_id = key.as_ref().map(KeyFile::id);
    let series_file = Some(flags.text("series-file")).filter(|it| !it.is_empty());
    let version = save(flags, path, series_file, key).await?.version;
    if let Some(id) = key_id {
        // On stderr, because scripts read etcdctl's lines from stdout.
        crate::complain(&format!("The backup is sealed with key {id}."));
    }
    let mut text = format!("Snapshot saved at {path}\n");
    if !version.is_empty() {
        text.push_str(&format!("Server version {version}\n"));
    }
    if stream_target::is_stream(path.as_ref()) {
        crate::complain(text.trim_end());
        return Ok(());
    }
    crate::output::write(text.as_bytes())
}
