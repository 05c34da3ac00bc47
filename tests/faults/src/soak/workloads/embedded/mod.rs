//! A service that embeds `quoin-client`, once with all endpoints and once with one name.
//!
//! A write that "certainly was not executed" stays out of the history, so the replay reports it if
//! it shows up. A control writes to each member without the crate, to show when a quorum serves.

mod service;

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use quoin_client::{Client, Config, Tls};
use quoin_proto::etcdserverpb::{PutRequest, kv_client::KvClient};
use quoin_tests::{mutual_tls, one_name::OneName};
use tokio::time::sleep;

use self::service::Service;
use super::Noted;
use crate::checker::operation::Key;
use crate::soak::addresses::Addresses;
use crate::soak::client::{Caller, Shared};

/// By the number of their client.
pub(in crate::soak) const ROUTES: [&str; 2] = ["endpoints", "one name"];
/// The kinds of calls that each route must get answered.
pub(in crate::soak) const SERVICES: [&str; 4] = ["read", "change", "event", "renewal"];
pub(in crate::soak) const CONTROL: &str = "control";

const CONTROLS_FROM: u32 = 100;
const CONTROL_PAUSE: Duration = Duration::from_millis(100);

/// A write that was sent to a member which falls silent waits for this long.
const CALL_LIMIT: Duration = Duration::from_secs(2);

pub(super) async fn run(shared: Shared, seed: u64, keys_count: Key, noted: Noted) {
    if let Err(error) = deploy(&shared, seed, keys_count, &noted).await {
        shared
            .recorder
            .problem(|| format!("the service cannot start: {error}"));
    }
}

/// Restarts the service with the new endpoints whenever the members change.
async fn deploy(
    shared: &Shared,
    seed: u64,
    keys_count: Key,
    noted: &Noted,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let addresses = shared.addresses.clone();
    let name = OneName::start(move || addresses.all()).await?;
    let is_over = || shared.stop.load(Ordering::Relaxed);
    while !is_over() {
        let urls = shared.addresses.all();
        let mut services = Vec::new();
        for (number, endpoints) in [(0, urls.clone()), (1, vec![name.url.clone()])] {
            // An `http` endpoint ignores these options.
            let [authority, certificate, key] = mutual_tls::client_pems()?;
            let tls = Tls::new().ca_pem(authority).identity_pem(certificate, key);
            let client = Client::builder(Config::new(endpoints)).tls(tls).build()?;
            let client = client.with_timeout(CALL_LIMIT);
            services.push(Service::new(number, client, shared, noted, seed).run(keys_count));
        }
        let controls = (CONTROLS_FROM..)
            .zip(&urls)
            .map(|(number, url)| control(number, url, shared));
        let outdated = async {
            while !is_over() && shared.addresses.all() == urls {
                sleep(CONTROL_PAUSE).await;
            }
        };
        tokio::select! {
            _ = join_all(services) => {}
            _ = join_all(controls) => {}
            () = outdated => {}
        }
    }
    Ok(())
}

async fn control(number: u32, url: &str, shared: &Shared) {
    let addresses = Addresses::new(vec![url.to_owned()]);
    let mut caller = Caller::new(
        number,
        Shared {
            addresses,
            ..shared.clone()
        },
        0,
    );
    loop {
        let key = shared.wire.other(CONTROL, "").into();
        let request = PutRequest {
            key,
            ..PutRequest::default()
        };
        caller
            .call(CONTROL, async |channel| {
                KvClient::new(channel).put(request).await
            })
            .await;
        sleep(CONTROL_PAUSE).await;
    }
}
