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

/// A cluster that follows another does not stay empty.
pub(super) fn is_guarded(config: &ServerConfig) -> bool {
    config.extended().forbids_empty_cluster && config.extended().follow.is_none()
}

/// Why a guarded member waits.
pub(super) const FORBIDDEN: &str = "--forbid-empty-cluster forbids a new cluster, and no --archive \
    has its data; restore a snapshot, or to start anew or from --restore-from, drop the flag (the \
    chart's ConfigMap NAME-founded)";
