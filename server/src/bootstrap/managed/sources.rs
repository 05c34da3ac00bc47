//! The archives that a managed member may restore, in the order in which it tries them.

use quoin_base::config::{ArchiveUrl, ServerConfig};

/// The cluster's own archive comes first, because it is newer than the one it was founded from.
pub(super) fn archives(config: &ServerConfig) -> impl Iterator<Item = (&ArchiveUrl, bool)> {
    let own = config.extended().archive.iter().map(|it| (&it.url, true));
    own.chain(config.extended().restore_from.iter().map(|it| (it, false)))
}

/// The URLs of [`archives`], in the form in which members compare them.
pub(super) fn archive_urls(config: &ServerConfig) -> impl Iterator<Item = String> {
    archives(config).map(|(url, _)| url.to_string().trim_end_matches('/').to_owned())
}
