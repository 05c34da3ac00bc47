//! verify: compares the keys of two clusters, each as of one revision.
//!
//! Both are read in key order, a page at a time, so memory does not grow with the store. Values
//! may be secrets and are never printed.

use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use quoin_client::proto::etcdserverpb::{MemberListRequest, RangeRequest};
use quoin_client::proto::mvccpb::KeyValue;
use quoin_client::{Client, Config, Credentials, Tls};

use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::output::{quote, write};

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    if flags.text("against").is_empty() || !flags.texts().is_empty() {
        return Err(Failure::arguments(
            "verify expects --against=<endpoints of the other cluster>, and no argument",
        ));
    }
    let is_values_only = flags.switch("values-only")?;
    let config = connect::config(flags, Patience::Short)?;
    let other = other_client(flags, config.clone())?;
    let own = connect::logged_in(flags, config).await?;
    if let Some(shared) = other
        .endpoints()
        .find(|it| own.endpoints().any(|own| own == *it))
    {
        let text = format!("{shared} is in both --endpoints and --against; name two clusters");
        return Err(Failure::arguments(text));
    }
    let range = crate::arguments::range(flags.text("prefix").into(), None, true, false);
    let mut own = Cursor::new(own, "--endpoints", range.clone());
    let mut other = Cursor::new(other, "--against", range);
    // Reading first reports a cluster that cannot be reached.
    tokio::try_join!(own.fill(), other.fill())?;
    let identities = tokio::join!(identity(&own.client), identity(&other.client));
    if identities.0.is_some() && identities.0 == identities.1 {
        return Err(Failure::arguments(
            "--endpoints and --against report the same cluster id and client URLs; name two \
             clusters, and give a copy its own --advertise-client-urls",
        ));
    }
    let mut differences_count = 0_u64;
    loop {
        tokio::try_join!(own.fill(), other.fill())?;
        let order = match (own.page.front(), other.page.front()) {
            (None, None) => break,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(one), Some(other)) => one.key.cmp(&other.key),
        };
        let one = order.is_le().then(|| own.page.pop_front()).flatten();
        let another = order.is_ge().then(|| other.page.pop_front()).flatten();
        if let Some(line) = difference(one.as_ref(), another.as_ref(), is_values_only) {
            differences_count += 1;
            if differences_count <= DIFFERENCES_SHOWN_MAX {
                write((line + "\n").as_bytes())?;
            }
        }
    }
    write((own.summary() + &other.summary()).as_bytes())?;
    match differences_count {
        0 => write(b"No key differs.\n"),
        count => {
            let shown = count.min(DIFFERENCES_SHOWN_MAX);
            let text = format!("keys that differ: {count} ({shown} shown)");
            Err(Failure::new(STATUS_ERROR, text))
        }
    }
}

/// The cluster's id and its members' client URLs, if it tells them. The id alone is not enough,
/// because a moved cluster may keep it.
async fn identity(client: &Client) -> Option<(u64, BTreeSet<String>)> {
    let request = MemberListRequest {
        linearizable: false,
    };
    let list = client.member_list(request).await.ok()?;
    let id = list.header?.cluster_id;
    let urls = list.members.into_iter().flat_map(|it| it.client_urls);
    let urls: BTreeSet<String> = urls.collect();
    (!urls.is_empty()).then_some((id, urls))
}

/// A moved cluster keeps its certificates and users, so the global flags are the default.
fn other_client(flags: Flags<'_>, mut config: Config) -> Result<Client, Failure> {
    let endpoints = flags.text("against").split(',').map(str::trim);
    let endpoints = endpoints.filter(|endpoint| !endpoint.is_empty());
    config.endpoints = endpoints.map(str::to_owned).collect();
    if !flags.text("against-user").is_empty() {
        let parts = flags.text("against-user").split_once(':');
        let expected = || Failure::arguments("--against-user expects name:password");
        let (name, password) = parts.ok_or_else(expected)?;
        let (name, password) = (name.to_owned(), password.to_owned());
        (config.token, config.credentials) = (None, Some(Credentials { name, password }));
    }
    let files = ["against-cacert", "against-cert", "against-key"].map(|name| flags.text(name));
    let tls = match files {
        ["", "", ""] => return connect::build(flags, config),
        [_, "", ""] => Tls::new(),
        [_, "", _] | [_, _, ""] => {
            let text = "--against-cert and --against-key must both be given";
            return Err(Failure::arguments(text));
        }
        [_, certificate, key] => Tls::new().identity_files(certificate, key),
    };
    let tls = match files {
        ["", ..] => tls,
        [authority, ..] => tls.ca_file(authority),
    };
    Ok(Client::builder(config).tls(tls).build()?)
}

/// The keys of one cluster in order, at the revision of the first page.
struct Cursor {
    client: Client,
    /// The flag that names the cluster.
    name: &'static str,
    /// The request for the next page.
    request: RangeRequest,
    has_more: bool,
    page: VecDeque<KeyValue>,
    keys_count: usize,
}

impl Cursor {
    fn new(client: Client, name: &'static str, (key, range_end): (Bytes, Bytes)) -> Self {
        Self {
            client,
            name,
            request: RangeRequest {
                key,
                range_end,
                limit: FIRST_PAGE_KEYS,
                ..RangeRequest::default()
            },
            has_more: true,
            page: VecDeque::new(),
            keys_count: 0,
        }
    }

    /// Reads the next page if this one is used up.
    async fn fill(&mut self) -> Result<(), Failure> {
        if !self.page.is_empty() || !self.has_more {
            return Ok(());
        }
        let reply = self.client.get(self.request.clone()).await;
        let context = format!("cannot read the cluster of {}", self.name);
        let reply = reply.map_err(|error| {
            let mut failure = Failure::within(&context, &error);
            // The diagnosis probes the cluster of the global flags.
            failure.suspects.take_if(|_| self.name == "--against");
            failure
        })?;
        if self.request.revision == 0 {
            self.request.revision = reply.header.map_or(0, |header| header.revision);
        }
        if let Some(last) = reply.kvs.last() {
            self.request.key = [&last.key[..], b"\0"].concat().into();
        }
        let sizes = reply.kvs.iter().map(|kv| kv.key.len() + kv.value.len());
        let fitting = PAGE_BYTES * reply.kvs.len() / sizes.sum::<usize>().max(1);
        let fitting = i64::try_from(fitting).unwrap_or(PAGE_KEYS_MAX);
        self.request.limit = fitting.min(4 * self.request.limit).clamp(1, PAGE_KEYS_MAX);
        self.has_more = reply.more;
        self.keys_count += reply.kvs.len();
        self.page = reply.kvs.into();
        Ok(())
    }

    fn summary(&self) -> String {
        let (name, count, revision) = (self.name, self.keys_count, self.request.revision);
        format!("{name}: {count} keys at revision {revision}\n")
    }
}

/// How one key differs between the clusters, if it does.
fn difference(
    own: Option<&KeyValue>,
    other: Option<&KeyValue>,
    is_values_only: bool,
) -> Option<String> {
    let (own, other) = match (own, other) {
        (Some(own), Some(other)) => (own, other),
        (Some(own), None) => return Some(format!("{}: only in --endpoints", quote(&own.key))),
        (None, other) => return Some(format!("{}: only in --against", quote(&other?.key))),
    };
    let mut parts = Vec::new();
    if own.value != other.value {
        let (own, other) = (own.value.len(), other.value.len());
        parts.push(format!("value ({own} and {other} bytes)"));
    }
    let numbers = [
        (
            "create_revision",
            own.create_revision,
            other.create_revision,
        ),
        ("mod_revision", own.mod_revision, other.mod_revision),
        ("version", own.version, other.version),
        ("lease", own.lease, other.lease),
    ];
    for (name, own, other) in numbers {
        if own != other && !is_values_only {
            parts.push(format!("{name} ({own} and {other})"));
        }
    }
    (!parts.is_empty()).then(|| format!("{}: differs in {}", quote(&own.key), parts.join(", ")))
}

const DIFFERENCES_SHOWN_MAX: u64 = 100;
/// Small, because nothing is known of the size of values yet.
const FIRST_PAGE_KEYS: i64 = 16;
/// Later pages are sized for this many bytes, judging by the page before.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_KEYS_MAX: i64 = 2048;
