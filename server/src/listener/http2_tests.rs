//! HTTP/2 frame by frame, over a pipe and on a paused clock: what h2 alone would refuse is
//! served, and floods are held back.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http_body_util::BodyExt as _;
use quoin_base::{
    connection::{ConnectionInfo, STREAM_WINDOW_BYTES},
    task_set::TaskSet,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::{Instant, timeout};

use super::{
    Options, RequestBody, Traffic,
    authority::put_string,
    connection::{self, Handlers},
    filter_frames,
    frame_head::Head,
    intake::{BLOCKED_FRAMES_MAX, TURN_FRAMES_MAX},
    opening::{Io, Opened},
    rewind::Rewind,
    tests::EchoHttp,
    uploads::Uploads,
};
use crate::ops::{HttpResponse, full_body};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// `POST`, `http` and `/` from the static table.
const POST: &[u8] = b"\x83\x86\x84";
/// The same for a call that is never answered.
const WAIT: &[u8] = b"\x83\x86\x04\x05/wait";
/// The paused clock only gets this far when client and server both have nothing to do.
const IDLE: Duration = Duration::from_secs(60);

struct Client {
    pipe: DuplexStream,
    /// The id of the last stream that was opened.
    stream: u32,
    /// The most streams that the server held at a time.
    held_max: Arc<AtomicUsize>,
}

impl Client {
    /// Connects to a service that answers with the authority, without reading the request.
    /// For the path `/N` it first reads N frames, and never answers a longer request.
    async fn connect(concurrent_streams_max: u32, pipe_bytes: usize) -> Self {
        let (mut pipe, far) = tokio::io::duplex(pipe_bytes);
        let opening = [PREFACE, &frame(SETTINGS, 0, 0, b"")].concat();
        pipe.write_all(&opening).await.unwrap();
        let (protocol, stream) = Rewind::classify(Box::new(far) as Box<dyn Io>)
            .await
            .unwrap();
        let held_max = Arc::new(AtomicUsize::new(0));
        let held = Arc::clone(&held_max);
        let grpc = move |mut request: http::Request<RequestBody>, info: Arc<ConnectionInfo>| {
            // Each stream has a reference from the moment that h2 hands it out.
            held.fetch_max(Arc::strong_count(&info), Ordering::Relaxed);
            async move {
                if request.uri().path() == "/wait" {
                    std::future::pending::<()>().await;
                }
                if let Ok(frames_max) = request.uri().path()[1..].parse::<usize>() {
                    let mut frames_count = 0;
                    while request.frame().await.is_some() {
                        frames_count += 1;
                        if frames_count == frames_max {
                            std::future::pending::<()>().await;
                        }
                    }
                }
                let authority = request.uri().authority().map(ToString::to_string);
                HttpResponse::new(full_body(authority.unwrap_or_default()))
            }
        };
        let handlers = Handlers {
            gate: super::schedule::BulkGate::new(1),
            grpc,
            http: Arc::new(EchoHttp),
            traffic: Traffic::Grpc,
            options: Options {
                concurrent_streams_max,
                keepalive_interval: Duration::ZERO,
                keepalive_timeout: Duration::ZERO,
                connections_max: 1,
            },
        };
        let opened = Opened {
            protocol,
            stream,
            info: Arc::default(),
        };
        tokio::spawn(connection::serve(
            opened,
            Arc::default(),
            handlers,
            TaskSet::new(),
        ));
        Self {
            pipe,
            stream: 1,
            held_max,
        }
    }

    async fn new() -> Self {
        Self::connect(u32::MAX, 1 << 20).await
    }

    /// A HEADERS frame that opens the next stream.
    fn open(&mut self, flags: u8, payload: &[u8]) -> Vec<u8> {
        self.stream += 2;
        frame(HEADERS, flags, self.stream, payload)
    }

    /// A frame of the last stream.
    fn frame(&self, kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        frame(kind, flags, self.stream, payload)
    }

    async fn send(&mut self, bytes: &[u8]) {
        self.pipe.write_all(bytes).await.unwrap();
    }

    /// Reads up to the end of the last stream: its data, or `None` if it was reset.
    async fn reply(&mut self) -> Option<String> {
        let mut data = Vec::new();
        loop {
            let mut head = [0; 9];
            let read = timeout(IDLE, self.pipe.read_exact(&mut head)).await;
            read.unwrap().unwrap();
            let [_, high, low, kind, flags, stream @ ..] = head;
            let mut payload = vec![0; usize::from(u16::from_be_bytes([high, low]))];
            self.pipe.read_exact(&mut payload).await.unwrap();
            assert_ne!(kind, GOAWAY, "{}", payload.escape_ascii());
            match kind {
                _ if u32::from_be_bytes(stream) != self.stream => continue,
                RESET => return None,
                DATA => data.extend(payload),
                _ => {}
            }
            if flags & END_STREAM != 0 {
                return Some(String::from_utf8(data).unwrap());
            }
        }
    }

    /// Opens a stream whose handler reads `frames_max` frames, and fills its first window.
    async fn begin_upload(&mut self, frames_max: usize) {
        let path = field(b"\x83\x86\x01\x01a\x04", &format!("/{frames_max}"));
        let headers = self.open(END_HEADERS, &path);
        self.send(&[frame(SETTINGS, 1, 0, b""), headers].concat())
            .await;
        self.upload(STREAM_WINDOW_BYTES).await;
    }

    async fn upload(&mut self, bytes: usize) {
        self.send(&self.frame(DATA, 0, &[0; 16_384]).repeat(bytes / 16_384))
            .await;
    }

    /// The sum of the last stream's window updates, until the server has nothing to do.
    async fn granted_bytes(&mut self) -> usize {
        let mut read = Vec::new();
        timeout(IDLE, self.pipe.read_to_end(&mut read))
            .await
            .unwrap_err();
        let head = self.frame(WINDOW_UPDATE, 0, &[0; 4]);
        let updates = read
            .windows(13)
            .filter_map(|it| it.strip_prefix(&head[..9]));
        updates
            .map(|it| u32::from_be_bytes(it.try_into().unwrap()) as usize)
            .sum()
    }

    /// Makes a call with these fields behind [`POST`].
    async fn call(&mut self, fields: &[u8]) -> Option<String> {
        let headers = self.open(END_HEADERS | END_STREAM, &[POST, fields].concat());
        self.send(&headers).await;
        self.reply().await
    }

    async fn assert_is_served(&mut self) {
        assert_eq!(self.call(b"\x01\x01a").await.unwrap(), "a");
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A literal field: the bytes that give its kind and name, then its value.
fn field(name: &[u8], value: &str) -> Vec<u8> {
    let mut field = name.to_vec();
    put_string(&mut field, value.as_bytes());
    field
}

#[tokio::test(start_paused = true)]
async fn the_authorities_of_real_clients_are_served_in_every_representation() {
    let names: [&[u8]; 6] = [
        b"\x01",
        b"\x11",
        b"\x41",
        b"\x00\x0a:authority",
        b"\x40\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f",
        // The name of the entry that the line above has inserted.
        b"\x0f\x2f",
    ];
    let long = "[::1]:2379,".repeat(40);
    let mut client = Client::new().await;
    for (sent, served) in [
        ("127.0.0.1:2379", "127.0.0.1:2379"),
        ("[::1]:2379", "[::1]:2379"),
        ("a:1%2Cb:2", "a_1_2Cb_2"),
        ("a:1,b:2", "a_1_b_2"),
        ("run%2Fetcd.sock", "run_2Fetcd_sock"),
        ("/run/\u{e9}tcd.sock", "_run___tcd_sock"),
        ("#initially=[a:1;b:2]", "_initially__a_1_b_2_"),
        (long.as_str(), "___1__2379_".repeat(40).as_str()),
    ] {
        for name in names {
            let reply = client.call(&field(name, sent)).await;
            assert_eq!(reply.as_deref(), Some(served), "{}", name.escape_ascii());
        }
        assert_eq!(client.call(b"\xbe").await.as_deref(), Some(served));
    }
}

/// `/run/etcd.sock`, Huffman-coded, for the dynamic table.
const SOCKET: &[u8] = b"\x41\x8a\x62\xcb\x6a\x60\xa9\x24\x8b\xa0\xe4\xeb";

#[tokio::test(start_paused = true)]
async fn a_replaced_authority_keeps_its_size_in_the_dynamic_table() {
    let mut client = Client::new().await;
    let localhost = b"\x01\x8a\xa0\xe4\x1d\x13\x9d\x09\xb8\x26\x5d\x7f";
    assert_eq!(client.call(localhost).await.unwrap(), "localhost:2379");
    // Entries of 56 and 4,040 bytes fill the table exactly.
    let filler = field(b"\x40\x01x", &"y".repeat(4007));
    let served = client.call(&[SOCKET, &filler].concat()).await;
    assert_eq!(served.as_deref(), Some("_run_etcd_sock"));
    assert_eq!(client.call(b"\xbf").await, served);
    assert_eq!(client.call(&field(b"\x7f\x00", "/b")).await.unwrap(), "_b");
}

#[tokio::test(start_paused = true)]
async fn a_header_block_may_be_padded_prioritized_and_cut_anywhere() {
    let block = [POST, SOCKET].concat();
    let mut client = Client::new().await;
    for cut in 0..=block.len() {
        let (front, back) = block.split_at(cut);
        let payload = [b"\x03\0\0\0\0\x10", front, b"\0\0\0"].concat();
        let mut sent = client.open(0x28 | END_STREAM, &payload);
        sent.extend(client.frame(CONTINUATION, 0, b""));
        sent.extend(client.frame(CONTINUATION, END_HEADERS, back));
        for piece in sent.chunks(cut + 1) {
            client.send(piece).await;
            tokio::task::yield_now().await;
        }
        assert_eq!(client.reply().await.unwrap(), "_run_etcd_sock", "{cut}");
    }
    // The replacement no longer fits into the first frame.
    let block = [POST, SOCKET, &field(b"\x00\x01x", &"y".repeat(40_000))].concat();
    let mut sent = client.open(END_STREAM, &block[..16_384]);
    sent.extend(client.frame(CONTINUATION, 0, &block[16_384..32_768]));
    sent.extend(client.frame(CONTINUATION, END_HEADERS, &block[32_768..]));
    client.send(&sent).await;
    assert_eq!(client.reply().await.unwrap(), "_run_etcd_sock");
}

#[test]
fn a_header_block_without_an_end_is_not_buffered() {
    let endless = frame(CONTINUATION, 0, 1, &[0x84; 16_384]).repeat(9);
    let oversized = frame(HEADERS, 0, 1, &[0x84; 20_000]);
    let continued = [frame(HEADERS, 0, 1, POST), endless].concat();
    for frames in [&continued[..], &oversized[..100]] {
        let sent = [PREFACE, frames].concat();
        assert!(filter_frames(sent.chunks(1000)) == sent);
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_cancelled_calls_is_worked_off_in_bounded_steps() {
    let mut client = Client::new().await;
    let mut sent = Vec::new();
    for _ in 0..20_000 {
        sent.extend(client.open(END_HEADERS, WAIT));
        sent.extend(client.frame(RESET, 0, &[0, 0, 0, 8]));
    }
    client.send(&sent).await;
    client.assert_is_served().await;
    let held_max = client.held_max.load(Ordering::Relaxed);
    assert!(held_max < 2 * TURN_FRAMES_MAX, "{held_max}");
}

#[tokio::test(start_paused = true)]
async fn streams_that_h2_refuses_do_not_add_up() {
    let mut client = Client::connect(1, 1 << 20).await;
    let (mut sent, waiting) = (client.open(END_HEADERS, WAIT), client.stream);
    for _ in 0..2000 {
        sent.extend(client.open(END_HEADERS, POST));
        sent.extend(client.frame(DATA, END_STREAM, b"late"));
    }
    sent.extend(frame(RESET, 0, waiting, &[0, 0, 0, 8]));
    client.send(&sent).await;
    client.assert_is_served().await;
}

#[tokio::test(start_paused = true)]
async fn messages_that_arrive_after_the_reply_do_not_add_up() {
    let mut client = Client::new().await;
    // h2's budget of 64 MiB lasts for 263,172 frames of one byte.
    for _ in 0..27 {
        let headers = client.open(END_HEADERS, POST);
        client.send(&headers).await;
        client.reply().await.unwrap();
        let late = client.frame(DATA, 0, b"m").repeat(10_000);
        client.send(&late).await;
    }
    client.assert_is_served().await;
}

#[tokio::test(start_paused = true)]
async fn an_answered_request_is_reset_if_it_does_not_end() {
    let mut client = Client::new().await;
    // The acknowledgement opens the stream window.
    client.send(&frame(SETTINGS, 1, 0, b"")).await;
    for (frames_count, seconds) in [(0, 1), (5, 0)] {
        let mut sent = client.open(END_HEADERS, POST);
        sent.extend(client.frame(DATA, 0, &[0; 16_000]).repeat(frames_count));
        let began = Instant::now();
        client.send(&sent).await;
        client.reply().await.unwrap();
        assert_eq!(began.elapsed(), Duration::ZERO);
        assert_eq!(client.reply().await, None);
        assert_eq!(began.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn empty_data_frames_do_not_add_up() {
    let mut client = Client::new().await;
    let mut sent = client.open(END_HEADERS, WAIT);
    sent.extend(client.frame(DATA, 0, b"").repeat(200));
    client.send(&sent).await;
    client.assert_is_served().await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_provokes_resets_and_reads_nothing_is_held_back() {
    let mut client = Client::connect(u32::MAX, 4096).await;
    // Requests without a method.
    let malformed = |_| client.open(END_HEADERS, b"\x84");
    let flood: Vec<u8> = (0..2 * BLOCKED_FRAMES_MAX).flat_map(malformed).collect();
    let mut unsent = flood.as_slice();
    let sent = timeout(IDLE, client.pipe.write_all_buf(&mut unsent)).await;
    assert!(sent.is_err() && unsent.len() > flood.len() / 4);
    // Reading resumes when the client takes its resets. Each is 13 bytes long.
    let mut resets = vec![0; 2 * BLOCKED_FRAMES_MAX * 13];
    let (mut reader, mut writer) = tokio::io::split(&mut client.pipe);
    let both = async { tokio::try_join!(writer.write_all(unsent), reader.read_exact(&mut resets)) };
    timeout(IDLE, both).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_read_takes_two_round_trips() {
    for pipe_bytes in [1000, 16 << 20] {
        let mut client = Client::connect(u32::MAX, pipe_bytes).await;
        client.begin_upload(usize::MAX).await;
        assert!(client.granted_bytes().await >= 10 << 20);
        let began = Instant::now();
        client.upload(10 << 20).await;
        client.send(&client.frame(DATA, END_STREAM, b"")).await;
        assert_eq!(client.reply().await.unwrap(), "a");
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_waits_for_admission_keeps_the_small_window() {
    let mut client = Client::new().await;
    client.begin_upload(1).await;
    assert!(client.granted_bytes().await <= 16_384);
    let began = Instant::now();
    client.upload(2 * 16_384).await;
    assert_eq!(client.reply().await, None);
    client.assert_is_served().await;
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn an_extended_request_that_is_no_longer_read_is_reset() {
    let mut client = Client::new().await;
    client.begin_upload(16).await;
    assert!(client.granted_bytes().await >= 2 << 20);
    client.upload(2 << 20).await;
    assert_eq!(client.reply().await, None);
    client.assert_is_served().await;
}

#[test]
fn only_unanswered_requests_are_extended_wherever_the_writes_are_cut() {
    let update = |stream| frame(WINDOW_UPDATE, 0, stream, &[0, 1, 0, 0]);
    let written = [
        frame(SETTINGS, 1, 0, b""),
        update(1),
        update(3),
        update(5),
        frame(HEADERS, END_HEADERS, 1, b"\x88"),
        frame(DATA, 0, 1, &update(7)),
        frame(RESET, 0, 5, &[0; 4]),
    ];
    for piece_bytes in 1..100 {
        let (mut uploads, mut sent) = (Uploads::default(), Vec::new());
        for stream in [1, 3, 5, 7] {
            assert!(uploads.admits(Head::read(&frame(HEADERS, 0, stream, b"")).unwrap()));
        }
        for piece in written.concat().chunks(piece_bytes) {
            uploads.note_written(piece);
        }
        uploads.extend(|bytes| sent.extend_from_slice(bytes));
        assert_eq!(sent, frame(WINDOW_UPDATE, 0, 3, &[1, 0, 0, 0]));
    }
}
