//! Calls to any method by name, with JSON messages and the token of a user.

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use quoin_tests::{
    cluster::{Cluster, channel},
    conformance::{
        client::{Client, Metadata, Stream, method},
        message::{from_json, to_json},
    },
};
use serde_json::{Value, json};
use std::sync::LazyLock;
use tonic::transport::Channel;

/// Every service that is defined, etcd's and ours.
pub(crate) static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../proto/definitions");
    let files = std::fs::read_dir(folder).unwrap();
    let files = files.map(|entry| entry.unwrap().path());
    DescriptorPool::from_file_descriptor_set(protox::compile(files, [folder]).unwrap()).unwrap()
});

/// The reply as JSON, or the message of the error.
pub(crate) type Reply = Result<Value, String>;

/// A client of one member. Its users have their name as their password.
#[derive(Clone)]
pub(crate) struct Caller {
    client: Client,
    metadata: Metadata,
}

/// An open streaming call.
pub(crate) struct Open {
    method: MethodDescriptor,
    stream: Stream,
}

impl Caller {
    /// An anonymous client.
    pub(crate) fn new(cluster: &Cluster, member: usize) -> Self {
        Self::to(&cluster.url(member))
    }

    /// An anonymous client of any server.
    pub(crate) fn to(url: &str) -> Self {
        Self::on(channel(url).unwrap())
    }

    /// A client without a token on any channel.
    pub(crate) fn on(channel: Channel) -> Self {
        Self {
            client: Client::new(channel),
            metadata: Metadata::new(),
        }
    }

    /// The same client with one more header.
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        let mut caller = self.clone();
        caller.metadata.insert(name.into(), value.into());
        caller
    }

    /// Enables authentication; returns a client of `root`.
    pub(crate) async fn enable_auth(&self) -> Self {
        let user = json!({"name": "root", "password": "root"});
        self.ok("Auth.UserAdd", user).await;
        let grant = json!({"user": "root", "role": "root"});
        self.ok("Auth.UserGrantRole", grant).await;
        self.ok("Auth.AuthEnable", json!({})).await;
        self.login("root").await
    }

    /// Adds a user with a role of the same name, and gives the role `(type, key, range_end)`.
    pub(crate) async fn add_user(&self, name: &str, permissions: &[(&str, &str, &str)]) {
        let user = json!({"name": name, "password": name});
        self.ok("Auth.UserAdd", user).await;
        self.ok("Auth.RoleAdd", json!({"name": name})).await;
        let grant = json!({"user": name, "role": name});
        self.ok("Auth.UserGrantRole", grant).await;
        for (kind, key, range_end) in permissions {
            let permission = json!({"permType": kind, "key": key, "range_end": range_end});
            let grant = json!({"name": name, "perm": permission});
            self.ok("Auth.RoleGrantPermission", grant).await;
        }
    }

    /// The same client with a new token of `name`.
    pub(crate) async fn login(&self, name: &str) -> Self {
        let login = json!({"name": name, "password": name});
        let reply = self.ok("Auth.Authenticate", login).await;
        self.with("token", reply["token"].as_str().unwrap())
    }

    /// A call that has to succeed.
    pub(crate) async fn ok(&self, name: &str, request: Value) -> Value {
        let reply = self.call(name, request).await;
        assert!(reply.is_ok(), "{name}: {reply:?}");
        reply.unwrap()
    }

    /// The first reply of a call of any kind.
    pub(crate) async fn call(&self, name: &str, request: Value) -> Reply {
        self.open(name, request).await.next().await
    }

    /// Starts a call and sends its first message.
    pub(crate) async fn open(&self, name: &str, request: Value) -> Open {
        let mut open = self.open_silently(name);
        open.send(request).await;
        open
    }

    /// Starts a call and sends only its headers.
    pub(crate) fn open_silently(&self, name: &str) -> Open {
        let method = method(&DESCRIPTORS, name).unwrap();
        let stream = self.client.open(&method, &self.metadata).unwrap();
        Open { method, stream }
    }
}

impl Open {
    pub(crate) async fn send(&mut self, request: Value) {
        let request = from_json(&self.method.input(), &request).unwrap();
        // A refusal can end the stream first; the next reply shows it.
        let _ = self.stream.send(Bytes::from(request.encode_to_vec())).await;
        if !self.method.is_client_streaming() {
            self.stream.half_close();
        }
    }

    pub(crate) async fn next(&mut self) -> Reply {
        let reply = self.stream.receive().await.unwrap().unwrap();
        let reply = reply.map_err(|status| status.message().to_owned())?;
        let reply = DynamicMessage::decode(self.method.output(), reply).unwrap();
        Ok(to_json(&reply))
    }
}
