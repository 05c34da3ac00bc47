//! Plays steps against one server and says what came of each.
//!
//! A player holds the named streams and saved values of one area. Statuses
//! are outcomes, not errors: only a script that makes no sense, or a server
//! that does not answer at all, is an error.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::{
    client::{self, Client, Metadata, Stream},
    deployment::Deployment,
    endpoint::Endpoint,
    expand::{Saved, expand, numbered, substitute},
    message,
    normalise::{normalise, normalise_line},
    trace::Action,
    web,
};
use crate::{Error, Result, wait};

/// How long a stream has to stay silent. A slow machine can only make this check weaker.
const SILENCE: Duration = Duration::from_millis(60);

/// Plays one area.
#[derive(Debug)]
pub struct Player {
    endpoint: Endpoint,
    client: Client,
    pool: DescriptorPool,
    streams: BTreeMap<String, Open>,
    saved: Saved,
    /// Absent when the server was started by the user.
    deployment: Option<Deployment>,
}

/// A stream and its types.
#[derive(Debug)]
struct Open {
    stream: Stream,
    peer: Peer,
}

/// What a stream talks to.
#[derive(Debug)]
enum Peer {
    Grpc(MethodDescriptor),
    /// The target of an HTTP request.
    Http(String),
}

impl Player {
    /// A player without streams.
    ///
    /// # Errors
    /// The endpoint's address is malformed, or a definition does not compile.
    pub fn new(endpoint: Endpoint, deployment: Option<Deployment>) -> Result<Self> {
        Ok(Self {
            client: Client::new(endpoint.channel()?),
            endpoint,
            pool: client::descriptors()?,
            streams: BTreeMap::new(),
            saved: deployment
                .as_ref()
                .map(Deployment::variables)
                .unwrap_or_default(),
            deployment,
        })
    }

    /// Does one action; the outcome is normalised.
    ///
    /// # Errors
    /// The action makes no sense, or nothing comes in time.
    pub async fn play(&mut self, action: &Action) -> Result<Value> {
        match action {
            Action::Call {
                method,
                request,
                metadata,
                times,
                save,
            } => {
                let metadata = &self.substituted(metadata);
                if web::is_target(method) {
                    return self.request(method, request, metadata, save.as_ref()).await;
                }
                let mut outcome = Value::Null;
                for index in 0..*times {
                    // A single call's `$i` belongs to `$each`.
                    let many = (*times > 1).then(|| numbered(request, index));
                    let request = many.as_ref().unwrap_or(request);
                    outcome = self.call(method, request, metadata, save.as_ref()).await?;
                }
                Ok(outcome)
            }
            Action::Open {
                stream,
                method,
                metadata,
            } => {
                let open = self.open(method, &self.substituted(metadata))?;
                self.streams.insert(stream.clone(), open);
                Ok(Value::Null)
            }
            Action::Send { stream, request } => {
                let request = expand(request, &self.saved);
                let open = self.stream(stream)?;
                let bytes = match &open.peer {
                    Peer::Grpc(method) => encode(&method.input(), &request)?,
                    Peer::Http(_) => request.to_string().into(),
                };
                open.stream.send(bytes).await?;
                Ok(Value::Null)
            }
            Action::Receive { stream, count } => self.receive(stream, *count).await,
            Action::Events { stream, count } => self.events(stream, *count).await,
            Action::HalfClose { stream } => {
                self.stream(stream)?.stream.half_close();
                Ok(Value::Null)
            }
            Action::Drop { stream } => {
                drop(self.streams.remove(stream));
                Ok(Value::Null)
            }
            Action::Silent { stream } => {
                let received = timeout(SILENCE, self.receive(stream, 1)).await;
                received.unwrap_or(Ok(Value::Null))
            }
            Action::Until { succeeds, call } => self.until(*succeeds, call).await,
            Action::Pause(milliseconds) => {
                sleep(Duration::from_millis(*milliseconds)).await;
                Ok(Value::Null)
            }
            Action::Connect(words) => {
                self.endpoint = self.deployment()?.endpoint(words)?;
                self.reconnect()
            }
            Action::Member(words) => {
                // A member that stops would wait for them.
                self.streams.clear();
                self.reconnect()?;
                self.deployment()?.change(words).await?;
                Ok(Value::Null)
            }
        }
    }

    fn deployment(&mut self) -> Result<&mut Deployment> {
        let missing = || Error::malformed("step", "needs a server that the suite has started");
        self.deployment.as_mut().ok_or_else(missing)
    }

    fn reconnect(&mut self) -> Result<Value> {
        self.client = Client::new(self.endpoint.channel()?);
        Ok(Value::Null)
    }

    fn substituted(&self, metadata: &Metadata) -> Metadata {
        let pairs = metadata.iter();
        pairs
            .map(|(key, value)| (key.clone(), substitute(value, &self.saved)))
            .collect()
    }

    fn open(&self, method: &str, metadata: &Metadata) -> Result<Open> {
        if web::is_target(method) {
            let stream = web::open(&self.endpoint, method, metadata, None)?;
            let peer = Peer::Http(method.to_owned());
            return Ok(Open { stream, peer });
        }
        let method = client::method(&self.pool, method)?;
        let stream = self.client.open(&method, metadata)?;
        let peer = Peer::Grpc(method);
        Ok(Open { stream, peer })
    }

    async fn until(&mut self, succeeds: bool, call: &Action) -> Result<Value> {
        let outcome = wait::until("another outcome", wait::DEADLINE, async || match Box::pin(
            self.play(call),
        )
        .await
        {
            Ok(outcome) if outcome.get("error").is_some() == succeeds => Err(outcome),
            other => Ok(other),
        });
        outcome.await?
    }

    async fn request(
        &mut self,
        target: &str,
        body: &Value,
        headers: &Metadata,
        save: Option<&(String, String)>,
    ) -> Result<Value> {
        let mut body = substitute(body.as_str().unwrap_or_default(), &self.saved);
        if body.contains("$fill") {
            body = expand(&web::parse(body.as_bytes()), &self.saved).to_string();
        }
        let (mut outcome, lines) = web::call(&self.endpoint, target, headers, body).await?;
        if let Some(first) = lines.first() {
            self.save(save, first)?;
        }
        // Both servers explain this status, in words of their own.
        let is_misdirected = outcome["status"] == 421;
        let lines = lines.into_iter().filter(|_| !is_misdirected);
        outcome["lines"] = lines
            .map(|line| normalise_line(target, line, &self.saved))
            .collect();
        Ok(outcome)
    }

    fn save(&mut self, save: Option<&(String, String)>, reply: &Value) -> Result<()> {
        let Some((names, paths)) = save else {
            return Ok(());
        };
        for (name, path) in names.split(',').zip(paths.split(',')) {
            let value = reply.pointer(&format!("/{}", path.replace('.', "/")));
            let value = value.ok_or_else(|| Error::malformed(path, format!("not in {reply}")))?;
            self.saved.insert(name.to_owned(), value.clone());
        }
        Ok(())
    }

    async fn call(
        &mut self,
        method: &str,
        request: &Value,
        metadata: &Metadata,
        save: Option<&(String, String)>,
    ) -> Result<Value> {
        let method = client::method(&self.pool, method)?;
        let bytes = encode(&method.input(), &expand(request, &self.saved))?;
        let finished = self.client.call(&method, bytes, metadata).await?;
        let mut replies = Vec::new();
        for bytes in finished.messages {
            let reply = decode(&method.output(), bytes)?;
            self.save(save, &reply)?;
            replies.push(normalise(method.output().name(), reply, &self.saved));
        }
        Ok(match (finished.error, method.is_server_streaming()) {
            (Some(status), false) => json!({"error": error(&status)}),
            (Some(status), true) => json!({"messages": replies, "error": error(&status)}),
            (None, true) => json!({"messages": replies}),
            (None, false) => json!({"reply": replies.pop()}),
        })
    }

    async fn receive(&mut self, name: &str, count: usize) -> Result<Value> {
        let saved = self.saved.clone();
        let open = self.stream(name)?;
        let mut messages = Vec::new();
        while messages.len() < count {
            match open.stream.receive().await? {
                None => return Ok(json!({"messages": messages, "end": true})),
                Some(Err(status)) => {
                    return Ok(json!({"messages": messages, "error": error(&status)}));
                }
                Some(Ok(bytes)) => messages.push(match &open.peer {
                    Peer::Grpc(method) => {
                        let kind = method.output();
                        normalise(kind.name(), decode(&kind, bytes)?, &saved)
                    }
                    Peer::Http(target) => normalise_line(target, web::parse(&bytes), &saved),
                }),
            }
        }
        Ok(json!({"messages": messages}))
    }

    async fn events(&mut self, name: &str, count: usize) -> Result<Value> {
        let mut events = Vec::new();
        while events.len() < count {
            let outcome = self.receive(name, 1).await?;
            let reply = outcome
                .get("messages")
                .and_then(|messages| messages.get(0))
                .cloned();
            let found = reply.as_ref().and_then(|reply| reply.get("events"));
            match found.and_then(Value::as_array) {
                Some(found) => events.extend(found.iter().cloned()),
                None => return Ok(json!({"events": events, "instead": outcome})),
            }
        }
        Ok(json!({"events": events}))
    }

    fn stream(&mut self, name: &str) -> Result<&mut Open> {
        self.streams
            .get_mut(name)
            .ok_or_else(|| Error::malformed(name, "no such stream"))
    }
}

fn encode(kind: &MessageDescriptor, json: &Value) -> Result<Bytes> {
    Ok(message::from_json(kind, json)?.encode_to_vec().into())
}

fn decode(kind: &MessageDescriptor, bytes: Bytes) -> Result<Value> {
    let message = DynamicMessage::decode(kind.clone(), bytes)
        .map_err(|error| Error::malformed(kind.full_name(), error.to_string()))?;
    Ok(message::to_json(&message))
}

fn error(status: &Status) -> Value {
    json!({"code": format!("{:?}", status.code()), "message": status.message()})
}
