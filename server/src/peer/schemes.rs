//! Advice for clusters whose peer URLs say TLS while their ports serve plain text.
//!
//! Releases without TLS ignored the scheme of a peer URL, so such clusters exist.

use quoin_base::config::{ServerConfig, Url};
use quoin_raft::Member;

/// Added to the log lines of handshakes that meet a plain-text port.
pub(super) const PLAIN_PEER_ADVICE: &str = "Quoin releases without TLS spoke plain text to \
    https:// peer URLs; now the scheme decides. To stay with plain text, run `quoinctl member \
    update ID --peer-urls=http://HOST:PORT` for every member, through a member that still runs \
    the earlier release, while a majority does. Or restart every member with https:// in \
    --listen-peer-urls and with peer certificates or --peer-auto-tls";

/// Warns if the cluster dials this member with TLS but no listen URL has TLS. It is not an error:
/// a proxy in front of the member may terminate TLS.
pub(crate) fn warn_of_unserved_tls(config: &ServerConfig, own_id: u64, members: &[Member]) {
    let has_tls_url = |member: &&Member| member.peer_urls.iter().any(|url| plain(url) != *url);
    let affected = members.iter().filter(has_tls_url);
    if config.listen_peer_urls.iter().any(Url::is_tls)
        || !affected.clone().any(|member| member.id == own_id)
    {
        return;
    }
    let command = |member: &Member| {
        let urls: Vec<String> = member.peer_urls.iter().map(|url| plain(url)).collect();
        format!(
            "quoinctl member update {:x} --peer-urls={}",
            member.id,
            urls.join(",")
        )
    };
    let commands: Vec<String> = affected.map(command).collect();
    tracing::warn!(
        advice = PLAIN_PEER_ADVICE,
        commands = commands.join("; "),
        "this member's peer URL asks for TLS, but --listen-peer-urls has only plain text"
    );
}

/// The same URL without TLS.
fn plain(url: &str) -> String {
    match url.split_once("://") {
        Some(("https", rest)) => format!("http://{rest}"),
        Some(("unixs", rest)) => format!("unix://{rest}"),
        _ => url.to_owned(),
    }
}
