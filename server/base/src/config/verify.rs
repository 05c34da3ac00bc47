//! Refuses settings that parse but are invalid, and warns of deprecated flags.
//!
//! The texts are etcd's.

use super::flags::Values;
use super::load::Notice;
use super::resolve::Refusal;

/// Warns of deprecated flags.
pub(super) fn note_deprecated(values: &Values, notices: &mut Vec<Notice>) {
    if values.is_set("v2-deprecation") {
        notices.push(Notice::warn(
            "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value \
             is enforced, ignoring user input.",
            &[],
        ));
    }
    if values.is_set("max-snapshots") {
        notices.push(Notice::warn(
            "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
            &[],
        ));
    }
}

pub(super) fn check_urls(values: &Values, from_file: bool) -> Result<(), Refusal> {
    if !from_file && values.is_set("listen-client-urls") && !values.is_set("advertise-client-urls")
    {
        return Err(ADVERTISE_CLIENT_URLS_UNSET.to_owned().into());
    }
    let listen = [
        "listen-peer-urls",
        "listen-client-urls",
        "listen-client-http-urls",
        "listen-metrics-urls",
    ];
    for name in listen {
        for url in values.urls(name) {
            url.check_bindable().map_err(|error| error.to_string())?;
        }
    }
    for url in values.urls("initial-advertise-peer-urls") {
        if url.host().is_empty() && url.socket_path().is_none() {
            let list = values.text("initial-advertise-peer-urls");
            return Err(format!(
                "--initial-advertise-peer-urls \"{list}\" must be \"host:port\" (unexpected empty \
                 host ({url}))"
            )
            .into());
        }
    }
    for url in values.urls("advertise-client-urls") {
        if url.host().is_empty() && url.socket_path().is_none() {
            let list = values.text("advertise-client-urls");
            return Err(format!(
                "--advertise-client-urls \"{list}\" must be in the format \"host:port\", \
                 \"unix:/path/to/socket\" or \"unixs:/path/to/socket\" (unexpected empty host \
                 ({url}))"
            )
            .into());
        }
    }
    let http_urls = values.urls("listen-client-http-urls");
    if let Some(url) = values.urls("listen-client-urls").iter().find(|url| {
        http_urls.iter().any(|http| {
            http.address() == url.address()
                && (url.port() != 0 || http == *url || url.socket_path().is_some())
        })
    }) {
        return Err(Refusal::Fatal(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url \
             {url}"
        )));
    }
    Ok(())
}

/// The refusal that gets a line of its own as well.
pub const ADVERTISE_CLIENT_URLS_UNSET: &str =
    "--advertise-client-urls is required when --listen-client-urls is set explicitly";
