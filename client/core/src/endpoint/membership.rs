//! Endpoints that follow the membership of the cluster.
//!
//! Members often advertise URLs that a client cannot use: `localhost`, an address behind NAT,
//! plain text beside TLS. So a URL is adopted only after it has answered for the same cluster,
//! and only if it is of a kind that the configuration has too. In particular a client
//! that was configured for TLS never sends its password in plain text.

use std::sync::Weak;
use std::time::Duration;

use futures_util::future::join_all;

use quoin_proto::etcdserverpb::{MemberListRequest, MemberListResponse};

use crate::retry::Core;
use crate::{Client, Config, EndpointError, Error, dial};

impl Client {
    /// The endpoints that calls go to: the configured ones, until
    /// [`Client::sync_endpoints`] replaces them.
    pub fn current_endpoints(&self) -> Vec<String> {
        self.core.balancer.names()
    }

    /// Replaces the endpoints of this client and its clones with the client URLs of the
    /// cluster's voting members. A new URL is adopted only if this cluster answers there, so a
    /// member that is down now is added by a later call. Until then the URL receives neither
    /// password nor token. See also
    /// [`crate::ClientBuilder::follow_members`].
    ///
    /// # Errors
    /// The member list cannot be read; [`EndpointError::Advertised`] if none of its URLs
    /// works from here. The endpoints are unchanged then.
    pub async fn sync_endpoints(&self) -> Result<(), Error> {
        let request = MemberListRequest { linearizable: true };
        let list = self.member_list(request).await?;
        let advertised = voter_urls(&list);
        let has_tls = self.core.options.tls.is_some();
        let urls = of_configured_kinds(&advertised, &self.core.config.endpoints, has_tls);
        if urls == self.current_endpoints() {
            return Ok(());
        }
        let probes = join_all(urls.iter().map(|url| self.probe(url, &list))).await;
        match select(urls, probes, &self.current_endpoints()) {
            Ok(urls) if urls == self.current_endpoints() => Ok(()),
            Ok(urls) => Ok(replace(&self.core, urls)?),
            Err(reason) => {
                let urls = advertised;
                Err(EndpointError::Advertised { urls, reason }.into())
            }
        }
    }

    /// Whether `url` answers for the cluster that sent `list`.
    async fn probe(&self, url: &str, list: &MemberListResponse) -> Result<bool, Error> {
        let limit = PROBE_TIMEOUT;
        let other = tokio::time::timeout(limit, self.cluster_id_at(url)).await;
        let other = other.map_err(|_| Error::Timeout {
            limit,
            source: None,
        })??;
        Ok(list.header.is_some_and(|header| header.cluster_id == other))
    }
}

/// The URLs to adopt, or why there are none. One must have answered for this cluster. A URL
/// without an answer may belong to another cluster, so it stays only if it is `current` already.
fn select(
    urls: Vec<String>,
    probes: Vec<Result<bool, Error>>,
    current: &[String],
) -> Result<Vec<String>, String> {
    if !probes.iter().any(|probe| matches!(probe, Ok(true))) {
        return Err(match probes.first() {
            None => "none has the scheme of a configured endpoint".to_owned(),
            Some(Ok(_)) => "they lead to another cluster".to_owned(),
            Some(Err(error)) => error.to_string(),
        });
    }
    let probed = urls.into_iter().zip(probes);
    let kept = probed.filter(|(url, probe)| match probe {
        Ok(is_same_cluster) => *is_same_cluster,
        Err(error) => error.is_outage() && current.contains(url),
    });
    Ok(kept.map(|(url, _)| url).collect())
}

/// Syncs the endpoints at intervals, until the client is dropped.
pub(crate) async fn follow_members(core: Weak<Core>, interval: Duration) {
    while let Some(client) = core.upgrade().map(Client::over) {
        if let Err(error) = client.sync_endpoints().await {
            tracing::warn!(%error, "cannot sync the endpoints with the members");
            let mut names = client.current_endpoints();
            names.extend(client.endpoints().map(str::to_owned));
            names.sort();
            names.dedup();
            // Each of these was accepted before.
            let _ = replace(&client.core, names);
        }
        drop(client);
        tokio::time::sleep(interval.max(INTERVAL_MIN)).await;
    }
}

fn replace(core: &Core, endpoints: Vec<String>) -> Result<(), EndpointError> {
    let config = Config {
        endpoints,
        ..core.config.clone()
    };
    let endpoints = dial::targets(&config, &core.options)?;
    core.balancer.replace(endpoints);
    Ok(())
}

/// Sorted. Learners refuse most calls, and a member that never started has no URL.
fn voter_urls(list: &MemberListResponse) -> Vec<String> {
    let voters = list.members.iter().filter(|member| !member.is_learner);
    let mut urls: Vec<_> = voters.flat_map(|voter| voter.client_urls.clone()).collect();
    urls.sort();
    urls.dedup();
    urls
}

/// The URLs that match a configured endpoint in both TLS or not, and TCP or Unix socket.
fn of_configured_kinds(urls: &[String], configured: &[String], has_tls: bool) -> Vec<String> {
    let kind = |url: &String| {
        let address = super::parse(url, has_tls).ok()?;
        Some((address.is_secure, address.socket.is_some()))
    };
    let kinds: Vec<_> = configured.iter().filter_map(kind).collect();
    let is_usable = |url: &&String| kind(url).is_some_and(|kind| kinds.contains(&kind));
    urls.iter().filter(is_usable).cloned().collect()
}

/// Bounds the wait for a member that is down, also in a client without a request timeout.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Keeps an interval of zero from loading the cluster with reads.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_of_another_cluster_is_left_out_and_a_silent_one_is_kept_but_not_added() {
        let urls = || ["a", "b", "c"].map(String::from).to_vec();
        let silent = || {
            Err(Error::Timeout {
                limit: PROBE_TIMEOUT,
                source: None,
            })
        };
        let probes = || vec![Ok(true), Ok(false), silent()];
        assert_eq!(select(urls(), probes(), &urls()).unwrap(), ["a", "c"]);
        assert_eq!(select(urls(), probes(), &[]).unwrap(), ["a"]);
        select(urls(), vec![Ok(false), silent(), silent()], &urls()).unwrap_err();
    }

    #[test]
    fn a_client_with_tls_adopts_no_plain_url() {
        let urls = ["http://a:1", "https://a:2", "unixs://a", "ftp://a"].map(String::from);
        let adopted = |endpoint: &str, tls| of_configured_kinds(&urls, &[endpoint.into()], tls);
        assert_eq!(adopted("seed:1", true), ["https://a:2"]);
        assert_eq!(adopted("https://seed:1", false), ["https://a:2"]);
        assert_eq!(adopted("seed:1", false), ["http://a:1"]);
    }
}
