//! ConfigMaps of about 2 KiB as kube-apiserver stores them, in an order unrelated to their numbers.

use bytes::Bytes;
use quoin_proto::etcdserverpb::PutRequest;

use crate::random::{Random, Values};

pub(super) const PREFIX: &str = "/registry/configmaps/";
pub(super) const END: &str = "/registry/configmaps0";

#[derive(Clone)]
pub(super) struct Objects {
    pub(super) count: u64,
    values: Values,
}

impl Objects {
    /// The metadata adds about 80 bytes to `data_bytes`.
    pub(super) fn new(count: u64, data_bytes: usize) -> Self {
        let values = Values::new(data_bytes, 1);
        Self { count, values }
    }

    /// The put of object `number`, which is always the same.
    pub(super) fn put(&self, number: u64) -> PutRequest {
        let (namespace, name) = names(number);
        let data = self.values.value(&mut Random::new(number));
        let metadata = message([(1, name.as_bytes()), (3, namespace.as_bytes())]);
        let object = message([(1, &metadata), (3, &message([(1, b"d"), (2, &data)]))]);
        let envelope = message([(1, &message([(1, b"v1"), (2, b"ConfigMap")])), (2, &object)]);
        PutRequest {
            key: key(number),
            value: [&b"k8s\0"[..], &envelope].concat().into(),
            ..PutRequest::default()
        }
    }

    /// Of one key and its value.
    pub(super) fn pair_bytes(&self) -> f64 {
        let put = self.put(0);
        (put.key.len() + put.value.len()) as f64
    }

    pub(super) fn total_bytes(&self) -> f64 {
        self.pair_bytes() * self.count as f64
    }
}

pub(super) fn key(number: u64) -> Bytes {
    let (namespace, name) = names(number);
    format!("{PREFIX}{namespace}/{name}").into()
}

fn names(number: u64) -> (String, String) {
    let mut random = Random::new(number);
    let (namespace, hash) = (random.below(5000), random.below(1 << 32));
    (
        format!("namespace-{namespace:04}"),
        format!("settings-{hash:08x}-{number:08}"),
    )
}

fn message(fields: [(u32, &[u8]); 2]) -> Vec<u8> {
    let mut out = Vec::new();
    for (number, bytes) in fields {
        prost::encoding::bytes::encode(number, &bytes.to_vec(), &mut out);
    }
    out
}
