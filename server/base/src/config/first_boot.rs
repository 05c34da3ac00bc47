//! What must hold before a member is made from the initial cluster.
//!
//! Called by the bootstrap when no log exists; on a restart these flags are
//! ignored, whatever they say. Texts are etcd's.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::identity::{cluster_id, member_id};
use super::resolved::{ClusterState, ServerConfig};
use super::url::Url;
use crate::hosts::Hosts;

/// A member of the initial cluster with its computed id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootstrapMember {
    /// The computed id.
    pub id: u64,
    /// The configured name.
    pub name: String,
    /// Peer URLs, sorted.
    pub peer_urls: Vec<String>,
}

impl ServerConfig {
    /// Whether DNS or a registry lists the initial cluster, in place of `--initial-cluster`.
    pub fn discovers(&self) -> bool {
        !self.discovery_srv.is_empty() || self.registry.is_some()
    }

    /// The initial members with their ids, and the cluster's id.
    pub fn bootstrap_members(&self) -> (Vec<BootstrapMember>, u64) {
        let members: Vec<BootstrapMember> = self
            .initial_cluster
            .iter()
            .map(|member| {
                let peer_urls = member.peer_url_texts();
                let id = member_id(&peer_urls, &self.initial_cluster_token, None);
                BootstrapMember {
                    id,
                    name: member.name.clone(),
                    peer_urls,
                }
            })
            .collect();
        let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
        (members, cluster_id(&ids))
    }

    /// Checks the initial cluster for a first boot.
    ///
    /// # Errors
    /// The text of the refusal.
    pub fn check_first_boot(&self) -> Result<(), String> {
        self.check_initial_cluster(&mut Hosts::system())
    }

    /// The same check, repeated while it fails on a name that does not resolve yet. Blocks.
    pub fn await_first_boot(&self, hosts: &mut Hosts) -> Result<(), String> {
        loop {
            let Err(refusal) = self.check_initial_cluster(hosts) else {
                return Ok(());
            };
            std::thread::sleep(hosts.retry_after().ok_or(refusal)?);
        }
    }

    /// Checks once that the initial cluster has this member with its peer URLs.
    pub fn check_initial_cluster(&self, hosts: &mut Hosts) -> Result<(), String> {
        let Some(own) = self
            .initial_cluster
            .iter()
            .find(|member| member.name == self.name)
        else {
            return Err(format!(
                "couldn't find local name \"{}\" in the initial cluster configuration",
                self.name
            ));
        };
        if self.initial_cluster_state == ClusterState::New {
            self.check_advertised(&own.peer_urls, hosts)?;
        }
        let mut seen = BTreeSet::new();
        let mut urls = self
            .initial_cluster
            .iter()
            .flat_map(|member| &member.peer_urls);
        if urls.any(|url| !seen.insert(url.as_str())) {
            let cluster = self.initial_cluster_text();
            return Err(format!("initial cluster {cluster} has duplicate url"));
        }
        Ok(())
    }

    /// `name=url,...` as the initial cluster is shown.
    pub fn initial_cluster_text(&self) -> String {
        let pairs = self.initial_cluster.iter().flat_map(|member| {
            member
                .peer_urls
                .iter()
                .map(move |url| format!("{}={url}", member.name))
        });
        pairs.collect::<Vec<_>>().join(",")
    }

    fn check_advertised(&self, configured: &[Url], hosts: &mut Hosts) -> Result<(), String> {
        let (name, advertised) = (&self.name, &self.advertise_peer_urls);
        let mut missing = |urls: &[Url], among: &[Url]| {
            urls.iter().find(|url| !url.is_among(among, hosts)).cloned()
        };
        let problem = if let Some(url) = missing(configured, advertised) {
            format!(
                "--initial-cluster has {name}={url} but missing from \
                 --initial-advertise-peer-urls={}",
                joined(advertised)
            )
        } else if let Some(url) = missing(advertised, configured) {
            format!(
                "--initial-advertise-peer-urls has {url} but missing from \
                 --initial-cluster={name}={}",
                joined(configured)
            )
        } else {
            return Ok(());
        };
        let (a, b) = (resolved(advertised, hosts), resolved(configured, hosts));
        Err(format!("{problem} (resolved urls: \"{a}\" != \"{b}\")"))
    }
}

fn joined(urls: &[Url]) -> String {
    urls.iter().map(Url::as_str).collect::<Vec<_>>().join(",")
}

/// The list with addresses in place of the names that were looked up.
fn resolved(urls: &[Url], hosts: &Hosts) -> String {
    let resolve = |url: &Url| match hosts.looked_up(url.host()) {
        Some(ip) => {
            let address = SocketAddr::new(ip, url.port()).to_string();
            url.as_str().replacen(url.address(), &address, 1)
        }
        None => url.to_string(),
    };
    urls.iter().map(resolve).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::{Hosts, Url};

    #[test]
    fn spellings_of_one_address_are_equal() {
        let hosts = &mut Hosts::of_tests();
        for (one, other, expected) in [
            ("http://one.test:1", "http://alias.test:1", true),
            ("http://one.test:1", "http://127.0.0.1:1", true),
            ("http://[::1]:1", "http://[0:0:0:0:0:0:0:0001]:1", true),
            ("http://Unknown:1", "http://unknown:1", true),
            ("http://one.test:1", "http://one.test:2", false),
            ("http://one.test:1", "https://one.test:1", false),
            ("http://one.test:1", "http://127.0.0.2:1", false),
            ("http://localhost:1", "http://127.0.0.1:1", false),
            ("http://a.test:1,http://a.test:2", "http://a.test:1", false),
            ("unix://a.test:1", "unix://b.test:1", false),
        ] {
            let same = Url::same_lists(&Url::parse_list(one).unwrap(), &[other.to_owned()], hosts);
            assert_eq!(same, expected, "{one} {other}");
        }
        assert_eq!(hosts.retry_after(), None);
    }

    #[test]
    fn a_first_boot_waits_for_a_name_that_resolves_late() {
        let flags = [
            "--initial-advertise-peer-urls=http://pod.test:1".to_owned(),
            "--initial-cluster=default=http://late.test:1".to_owned(),
        ];
        let config = crate::config::load(&flags, &[]).unwrap().config;
        let once = config.check_initial_cluster(&mut Hosts::of_tests());
        let resolved = r#""http://127.0.0.1:1" != "http://late.test:1""#;
        assert!(once.unwrap_err().contains(resolved));
        assert_eq!(config.await_first_boot(&mut Hosts::of_tests()), Ok(()));
    }
}
