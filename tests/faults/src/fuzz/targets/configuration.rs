//! What an operator gives: flags, environment, a file; and what name servers answer.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use quoin_discovery::Resolver;
use quoin_server::config::{self, LoadError, Url, format_duration};

use super::files;
use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[
    Target {
        name: "flags",
        about: "arguments of the server, one a line: a configuration, or a refusal with a reason; \
                the same twice",
        run: flags,
        seeds: flag_seeds,
        shape: Shape::Text,
        words: FLAGS,
        bytes_max: 2 << 10,
    },
    Target {
        name: "environment",
        about: "variables of the server, NAME=VALUE a line: as above",
        run: environment,
        seeds: environment_seeds,
        shape: Shape::Text,
        words: FLAGS,
        bytes_max: 2 << 10,
    },
    Target {
        name: "configuration",
        about: "the configuration file: as above",
        run: file,
        seeds: file_seeds,
        shape: Shape::Text,
        words: FLAGS,
        bytes_max: 4 << 10,
    },
    Target {
        name: "values",
        about: "URLs and durations: what is taken is written again as the same",
        run: values,
        seeds: || {
            vec![
                b"http://[::1]:2379".to_vec(),
                b"unix://a:1".to_vec(),
                b"1h2m3.5s".to_vec(),
            ]
        },
        shape: Shape::Text,
        words: &[
            "http://",
            "https://",
            "unix://",
            "unixs://",
            "localhost",
            ":2379",
            "h",
            "ms",
            "ns",
        ],
        bytes_max: 256,
    },
    Target {
        name: "name-server",
        about: "answers of a name server: services or a reason",
        run: name_server,
        seeds: answer_seeds,
        shape: Shape::Bytes,
        words: &[],
        bytes_max: 512,
    },
];

/// Flags and values that mean something.
const FLAGS: &[&str] = &[
    "name",
    "data-dir",
    "wal-dir",
    "listen-client-urls",
    "listen-peer-urls",
    "initial-cluster",
    "initial-cluster-state",
    "initial-cluster-token",
    "initial-advertise-peer-urls",
    "advertise-client-urls",
    "snapshot-count",
    "heartbeat-interval",
    "election-timeout",
    "max-txn-ops",
    "max-request-bytes",
    "quota-backend-bytes",
    "auto-compaction-mode",
    "auto-compaction-retention",
    "cors",
    "host-whitelist",
    "log-level",
    "log-outputs",
    "log-format",
    "logger",
    "metrics",
    "listen-metrics-urls",
    "backend-engine",
    "discovery-srv",
    "feature-gates",
    "grpc-keepalive-min-time",
    "max-concurrent-streams",
    "rpc-threads",
    "wal-kept-bytes",
    "enable-pprof",
    "strict-reconfig-check",
    "client-transport-security",
    "cert-file",
    "trusted-ca-file",
    "unsafe-no-fsync",
    "force-new-cluster",
    "--",
    "-",
    "=",
    "a=",
    "http://127.0.0.1:2379",
    "existing",
    "periodic",
    "revision",
    "1h",
    "redb",
    "true",
    "false",
    "ETCD_",
    "stdout",
    "debug",
];

type Loaded = Result<config::Loaded, LoadError>;

fn flags(input: &[u8]) -> Verdict {
    let text = String::from_utf8_lossy(input);
    let arguments: Vec<String> = text.lines().map(str::to_owned).collect();
    // A file that an argument names is none of ours.
    if text.contains("config-file") {
        return Ok(());
    }
    judge(|| config::load(&arguments, &[]))?;
    files::founder(&arguments);
    Ok(())
}

fn environment(input: &[u8]) -> Verdict {
    let text = String::from_utf8_lossy(input);
    let pair = |line: &str| {
        let (name, value) = line.split_once('=').unwrap_or((line, ""));
        (name.to_owned(), value.to_owned())
    };
    let variables: Vec<_> = text.lines().map(pair).collect();
    if text.contains("CONFIG_FILE") {
        return Ok(());
    }
    judge(|| config::load(&[], &variables))
}

fn file(input: &[u8]) -> Verdict {
    let file = tempfile::NamedTempFile::new().map_err(|error| error.to_string())?;
    std::fs::write(file.path(), input).map_err(|error| error.to_string())?;
    let argument = format!("--config-file={}", file.path().display());
    judge(|| config::load(std::slice::from_ref(&argument), &[]))
}

fn judge(load: impl Fn() -> Loaded) -> Verdict {
    let (once, again) = (load(), load());
    let text = |loaded: &Loaded| format!("{loaded:?}");
    if text(&once) != text(&again) {
        return Err("not the same the second time".into());
    }
    match once {
        Ok(loaded) => {
            let _ = (
                quoin_server::fuzzing::check_first_boot(&loaded.config),
                config::start_line(&loaded.config, true, 2),
            );
            let _ = loaded.config.bootstrap_members();
            Ok(())
        }
        Err(LoadError::Syntax(text) | LoadError::Refused { error: text, .. })
            if text.trim().is_empty() =>
        {
            Err("refused without a reason".into())
        }
        Err(_) => Ok(()),
    }
}

fn values(input: &[u8]) -> Verdict {
    let text = String::from_utf8_lossy(input);
    if let Ok(url) = Url::parse(&text) {
        let _ = (
            url.check_bindable(),
            url.host().len(),
            url.port(),
            url.address().len(),
        );
        let _ = (url.socket_path(), url.is_tls(), url.scheme());
        match Url::parse(url.as_str()) {
            Ok(again) if again == url => {}
            other => return Err(format!("{url:?} is read again as {other:?}")),
        }
    }
    let _ = Url::parse_list(&text);
    let argument = format!("--election-timeout={text}");
    let _ = config::load(&[argument], &[]);
    let shown = Duration::from_nanos(number(input));
    // What is shown as a duration is one that a flag takes.
    let argument = format!("--grpc-keepalive-interval={}", format_duration(shown));
    match config::load(std::slice::from_ref(&argument), &[]) {
        Err(LoadError::Syntax(text)) if shown < Duration::from_secs(1 << 33) => {
            Err(format!("{argument}: {text}"))
        }
        _ => Ok(()),
    }
}

fn number(input: &[u8]) -> u64 {
    let mut number = [0; 8];
    for (place, byte) in number.iter_mut().zip(input) {
        *place = *byte;
    }
    u64::from_le_bytes(number)
}

/// A server that gives one answer to everything, over UDP and, where that says so, TCP.
struct NameServer {
    resolver: Resolver,
    answer: Mutex<Vec<u8>>,
}

fn name_server(input: &[u8]) -> Verdict {
    let server = server()?;
    *server.answer.lock() = input.to_vec();
    // What is no answer at all is waited for: those are few inputs, for a short time.
    let _ = server.resolver.services("_etcd-server._tcp.example.org");
    Ok(())
}

fn server() -> Result<&'static NameServer, String> {
    static SERVER: OnceLock<Result<NameServer, String>> = OnceLock::new();
    let server = SERVER.get_or_init(|| {
        let text = |error: std::io::Error| error.to_string();
        // In this order: of TCP's ports, many are taken while other suites run.
        let tcp = TcpListener::bind("127.0.0.1:0").map_err(text)?;
        let address = tcp.local_addr().map_err(text)?;
        let udp = UdpSocket::bind(address).map_err(text)?;
        std::thread::spawn(move || answer_datagrams(&udp));
        std::thread::spawn(move || answer_streams(&tcp));
        Ok(NameServer {
            resolver: resolver(address),
            answer: Mutex::default(),
        })
    });
    server.as_ref().map_err(Clone::clone)
}

fn resolver(address: SocketAddr) -> Resolver {
    Resolver::new(vec![address]).impatient(Duration::from_millis(20))
}

/// The answer to a query: that of the input, with the query's id.
fn answer(query: &[u8]) -> Vec<u8> {
    let mut answer = match server() {
        Ok(server) => server.answer.lock().clone(),
        Err(_) => Vec::new(),
    };
    for (to, from) in answer.iter_mut().zip(query.iter().take(2)) {
        *to = *from;
    }
    answer
}

fn answer_datagrams(socket: &UdpSocket) {
    let mut query = [0; 512];
    while let Ok((length, from)) = socket.recv_from(&mut query) {
        let reply = answer(query.get(..length).unwrap_or_default());
        let _ = socket.send_to(&reply, from);
    }
}

fn answer_streams(listener: &TcpListener) {
    while let Ok((mut stream, _)) = listener.accept() {
        let mut head = [0; 4];
        let _ = stream.read_exact(&mut head);
        let reply = answer(&head[2..]);
        let length = u16::try_from(reply.len()).unwrap_or(u16::MAX).to_be_bytes();
        let _ = stream.write_all(&[&length[..], &reply].concat());
    }
}

fn flag_seeds() -> Vec<Vec<u8>> {
    let lines = [
        "--name=m1\n--data-dir=/data\n--listen-client-urls=http://127.0.0.1:2379\n\
         --advertise-client-urls=http://127.0.0.1:2379\n--listen-peer-urls=http://127.0.0.1:2380\n\
         --initial-advertise-peer-urls=http://127.0.0.1:2380\n\
         --initial-cluster=m1=http://127.0.0.1:2380\n--initial-cluster-state=new",
        "--snapshot-count=100\n--heartbeat-interval=50\n--election-timeout=500\n--cors=*\n\
         --quota-backend-bytes=-1\n--auto-compaction-mode=periodic\n\
         --auto-compaction-retention=1h30m\n--max-txn-ops\n0x40\n--feature-gates=A=true,B=false",
        "-name\nm2\n--enable-pprof\n--log-outputs=stdout,stderr\n--\n--log-level=debug",
    ];
    lines.map(|text| text.as_bytes().to_vec()).to_vec()
}

fn environment_seeds() -> Vec<Vec<u8>> {
    let lines = [
        "ETCD_NAME=m1\nETCD_INITIAL_CLUSTER=m1=http://localhost:2380\nETCD_MAX_TXN_OPS=128\n\
         ETCD_LOG_LEVEL=debug\nOTHER=1",
        "ETCD_VERSION=3\nETCD_UNKNOWN=\nETCD_AUTO_COMPACTION_RETENTION=5\n\
         ETCD_GRPC_KEEPALIVE_TIMEOUT=20s",
    ];
    lines.map(|text| text.as_bytes().to_vec()).to_vec()
}

fn file_seeds() -> Vec<Vec<u8>> {
    let text = "name: m1\ndata-dir: /data\nlisten-client-urls: http://127.0.0.1:2379\n\
                advertise-client-urls: http://127.0.0.1:2379\nheartbeat-interval: 100\n\
                quota-backend-bytes: 0\nlog-outputs: [stderr]\n\
                grpc-keepalive-interval: 7200000000000\n\
                strict-reconfig-check: true\nclient-transport-security:\n  cert-file: a.pem\n\
                  auto-tls: false\ncors: |\n  *\nanchored: &a [1, 2]\nother: *a\n";
    let json = r#"{"name":"m1","snapshot-count":10000,"cors":"*","log-outputs":["stdout"]}"#;
    vec![text.as_bytes().to_vec(), json.as_bytes().to_vec()]
}

fn answer_seeds() -> Vec<Vec<u8>> {
    let name = b"\x0c_etcd-server\x04_tcp\x07example\x03org\0";
    let head = [0, 0, 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
    let record = b"\xc0\x0c\0\x21\0\x01\0\0\0\x3c\0\x0b\0\x01\0\0\x09\x4c\x02m1\xc0\x1e";
    let answer = [&head[..], name, &[0, 0x21, 0, 1], record].concat();
    let mut cut = answer.clone();
    cut[2] |= 2;
    let mut none = answer.clone();
    none[3] |= 3;
    vec![answer, cut, none]
}
