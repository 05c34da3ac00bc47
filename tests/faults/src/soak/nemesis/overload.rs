//! More of everything than there should be. Nobody has to be quick then; all have to
//! be there afterwards, and within bounds.

use std::{fs, time::Duration};

use quoin_proto::etcdserverpb::{
    LeaseGrantRequest, PutRequest, RangeRequest, WatchCreateRequest, WatchRequest,
    kv_client::KvClient, lease_client::LeaseClient, watch_client::WatchClient,
    watch_request::RequestUnion,
};
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tonic::transport::Channel;

use super::{Begun, CALL_DEADLINE, Load, Nemesis, Remedy, snapshots::FILLING};
use crate::soak::{addresses::Addresses, fault::Fault, plan::Planned};

/// Clients of a flood: ten times those of a round.
const FLOOD_COUNT: usize = 80;

/// Keys and bytes of values that a flood writes: it is not about space.
const FLOOD_KEYS: usize = 64;
pub(super) const FLOOD_BYTES: usize = 512;

/// Clients that ask for megabytes.
const RANGES_COUNT: usize = 24;

/// Watches that nobody reads, and as many ranges that nobody reads.
const READERS_COUNT: usize = 40;

/// Clients that are granted leases.
const LEASES_COUNT: usize = 16;

/// Memory that a member may hold after a load: an empty debug build holds a tenth.
const MEMORY_BYTES_MAX: u64 = 1 << 30;

impl Nemesis {
    pub(super) async fn begin_overload(&mut self, planned: &Planned) -> Begun {
        let addresses = &self.addresses;
        let load = match planned.fault {
            Fault::Flood => flood(addresses, FLOOD_COUNT, FLOOD_BYTES),
            Fault::LeaseStorm => leases(addresses),
            Fault::SlowReaders => {
                self.fill().await;
                slow_readers(&self.addresses)
            }
            _ => {
                self.fill().await;
                ranges(&self.addresses)
            }
        };
        Begun {
            whom: "all".to_owned(),
            remedies: vec![Remedy::Stop(load)],
            proofs: Vec::new(),
        }
    }

    /// Ends a load, and looks what it has left behind.
    pub(super) async fn stop(&mut self, load: Load) -> Option<String> {
        let held: Vec<(usize, u64)> = self
            .at_hand()
            .into_iter()
            .filter_map(|member| Some((member, self.memory_bytes(member)?)))
            .collect();
        for (member, bytes) in &held {
            if *bytes > MEMORY_BYTES_MAX {
                let problem = format!("m{member} holds {bytes} bytes of memory under {load:?}");
                self.problems.push(problem);
            }
        }
        let most = held.iter().map(|(_, bytes)| bytes >> 20).max().unwrap_or(0);
        let done = load.end().await?;
        Some(format!("{done}, at most {most} MiB of memory"))
    }

    /// Memory that a member's process holds.
    fn memory_bytes(&mut self, member: usize) -> Option<u64> {
        let id = self.cluster.process(member).ok()?.id();
        let status = fs::read_to_string(format!("/proc/{id}/status")).ok()?;
        let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
        let kib: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
        Some(kib << 10)
    }
}

/// So many clients that put values of this length without a pause.
pub(super) fn flood(addresses: &Addresses, count: usize, bytes: usize) -> Load {
    Load::spawn("puts", count, addresses, |worker| {
        let number = worker.number;
        worker.repeat(Duration::ZERO, async move |turn, channel| {
            let key = format!("x/{:04}", (number * 7 + turn) % FLOOD_KEYS);
            let put = PutRequest {
                key: key.into(),
                value: vec![b'x'; bytes].into(),
                ..PutRequest::default()
            };
            let mut client = KvClient::new(channel);
            let put = timeout(CALL_DEADLINE, client.put(put)).await;
            put.ok()?.ok().map(|_| 1)
        })
    })
}

fn ranges(addresses: &Addresses) -> Load {
    Load::spawn("bytes of ranges", RANGES_COUNT, addresses, |worker| {
        let number = worker.number;
        worker.repeat(Duration::ZERO, async move |_, channel| {
            let client = KvClient::new(channel);
            let mut client = client.max_decoding_message_size(usize::MAX);
            let range = everything(number % 2 == 0);
            let answer = timeout(CALL_DEADLINE, client.range(range)).await;
            let answer = answer.ok()?.ok()?.into_inner();
            Some(answer.kvs.iter().map(|kv| kv.value.len()).sum())
        })
    })
}

fn everything(is_serializable: bool) -> RangeRequest {
    RangeRequest {
        key: FILLING.into(),
        range_end: "z0".into(),
        serializable: is_serializable,
        ..RangeRequest::default()
    }
}

fn leases(addresses: &Addresses) -> Load {
    Load::spawn("leases", LEASES_COUNT, addresses, |worker| {
        let number = worker.number;
        worker.repeat(Duration::ZERO, async move |turn, channel| {
            let grant = LeaseGrantRequest { ttl: 1, id: 0 };
            let mut client = LeaseClient::new(channel.clone());
            let granted = timeout(CALL_DEADLINE, client.lease_grant(grant)).await;
            let put = PutRequest {
                key: format!("y/{number}/{}", turn % FLOOD_KEYS).into(),
                lease: granted.ok()?.ok()?.into_inner().id,
                ..PutRequest::default()
            };
            let mut client = KvClient::new(channel);
            let put = timeout(CALL_DEADLINE, client.put(put)).await;
            // It may have expired already.
            let _ = put.ok()?;
            Some(1)
        })
    })
}

fn slow_readers(addresses: &Addresses) -> Load {
    Load::spawn(
        "streams left unread",
        READERS_COUNT,
        addresses,
        |worker| async move {
            let mut turn = 0;
            while worker.goes_on() {
                turn += 1;
                let Some(channel) = worker.channel(turn) else {
                    return;
                };
                let opened = async {
                    let watch = watch(channel.clone()).await?;
                    let mut client = KvClient::new(channel);
                    let range = client.range_stream(everything(true)).await.ok();
                    Some((watch, range.map(tonic::Response::into_inner)))
                };
                let Ok(Some(unread)) = timeout(CALL_DEADLINE, opened).await else {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                };
                worker.did(1 + usize::from(unread.1.is_some()));
                while worker.goes_on() {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        },
    )
}

/// A watch of everything that is read as far as its first answer.
async fn watch(
    channel: Channel,
) -> Option<tonic::Streaming<quoin_proto::etcdserverpb::WatchResponse>> {
    let request = |prefix: &str, end: &str| WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: prefix.to_owned().into(),
            range_end: end.to_owned().into(),
            prev_kv: true,
            ..WatchCreateRequest::default()
        })),
    };
    let creates = [request("\0", "\0"), request("x/", "x0")];
    let requests = tokio_stream::iter(creates).chain(tokio_stream::pending());
    let stream = WatchClient::new(channel).watch(requests).await.ok()?;
    let mut stream = stream.into_inner();
    stream.message().await.ok()??;
    Some(stream)
}
