//! The client crate and quoinctl over TLS and Unix sockets.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use quoin_client::{Client, Config, Error, Put, Tls};
use quoin_tests::{
    binaries,
    certificates::{Authority, Profile},
    cluster::{Cluster, Options},
    dns::NameServer,
    ports,
};

/// Exit status, standard output and standard error of one run of quoinctl.
pub(crate) type Outcome = (i32, String, String);

/// quoinctl with the arguments in `line`, which are separated by spaces.
pub(crate) fn command(line: &str) -> Command {
    let mut command = Command::new(binaries::quoinctl().unwrap());
    command.args(line.split_whitespace());
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Runs `command` to its end, with `input` on standard input.
pub(crate) fn finish(command: &mut Command, input: &str) -> Outcome {
    let mut child = command.spawn().unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    let output = child.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        output.status.code().unwrap(),
        text(output.stdout),
        text(output.stderr),
    )
}

/// Standard output of a command that must succeed.
pub(crate) fn succeed(command: &mut Command) -> String {
    let (status, output, errors) = finish(command, "");
    assert_eq!(status, 0, "{command:?}: {errors}");
    output
}

/// One member that requires a client certificate on `port` and on the socket `localhost:1` in
/// `folder`. The harness keeps its own plain port, beside the plain socket `plain.sock`.
struct Secured {
    cluster: Cluster,
    port: u16,
    folder: tempfile::TempDir,
}

impl Secured {
    /// `files` has `ca.crt`, `server.crt` and `server.key`.
    async fn start(files: &Path) -> Self {
        let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
        let (port, folder) = (ports::free().unwrap(), tempfile::tempdir().unwrap());
        let (plain, sockets, files) = (cluster.url(0), folder.path().display(), files.display());
        let flags = format!(
            "--listen-client-urls={plain},https://127.0.0.1:{port},unixs://{sockets}/localhost:1,\
             unix://{sockets}/plain.sock --advertise-client-urls=https://localhost:{port} \
             --cert-file={files}/server.crt --key-file={files}/server.key \
             --trusted-ca-file={files}/ca.crt --client-cert-auth"
        );
        let flags: Vec<_> = flags.split_whitespace().collect();
        cluster.set_flags(0, &flags).unwrap();
        cluster.start_all().unwrap();
        cluster.wait_ready().await.unwrap();
        Self {
            cluster,
            port,
            folder,
        }
    }

    fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }
}

fn client(endpoint: &str, tls: Tls) -> Client {
    let mut config = Config::new([endpoint]);
    config.request_timeout = None;
    Client::builder(config).tls(tls).build().unwrap()
}

/// Options and quoinctl's flags for the certificate `name` in `files`.
fn options(files: &Path, ca: &str, name: &str) -> (Tls, String) {
    let [ca, cert, key] = [(ca, "crt"), (name, "crt"), (name, "key")]
        .map(|(name, ending)| format!("{}/{name}.{ending}", files.display()));
    let flags = format!("--cacert={ca} --cert={cert} --key={key} --command-timeout=30s");
    (Tls::new().ca_file(ca).identity_files(cert, key), flags)
}

/// A CA `ca` with the certificates `server` and `client`.
fn authority() -> (tempfile::TempDir, Authority) {
    let files = tempfile::tempdir().unwrap();
    let authority = Authority::new(files.path(), "ca").unwrap();
    let server = Profile::member("server").hosts(&["localhost", "127.0.0.1", "example.org"]);
    authority.issue("server", &server).unwrap();
    authority.client("client").unwrap();
    (files, authority)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_form_of_certificate_works_in_the_crate_and_in_quoinctl() {
    let forms = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/certificates");
    let forms = fs::read_dir(forms)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let forms: Vec<PathBuf> = forms
        .filter(|form| form.join("client.crt").exists())
        .collect();
    assert_eq!(forms.len(), 13);
    for form in forms {
        let member = Secured::start(&form).await;
        let (from_files, flags) = options(&form, "ca", "client");
        let read = |name| fs::read(form.join(name)).unwrap();
        let from_memory = Tls::new().ca_pem(read("ca.crt"));
        let from_memory = from_memory.identity_pem(read("client.crt"), read("client.key"));
        for (key, tls) in [("a", from_files), ("b", from_memory)] {
            let put = client(&member.url(), tls).put(Put::new(key, "1")).await;
            assert!(put.is_ok(), "{form:?}: {put:?}");
        }
        let line = format!("--endpoints={} {flags} get a c", member.url());
        assert_eq!(succeed(&mut command(&line)), "a\n1\nb\n1\n", "{form:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_spelling_of_an_endpoint_and_every_verb_reaches_the_member() {
    let (files, _) = authority();
    let member = Secured::start(files.path()).await;
    let (tls, flags) = options(files.path(), "ca", "client");
    let (port, sockets) = (member.port, member.folder.path().display());
    let first = client(&member.url(), tls.clone());
    first.put(Put::new("a", "1")).await.unwrap();
    for endpoint in [
        format!("localhost:{port}"),
        format!("unixs://{sockets}/localhost:1"),
        format!("unix:{sockets}/localhost:1"),
        member.cluster.url(0),
    ] {
        let other = first.with_endpoints([&endpoint]).unwrap();
        assert_eq!(other.get("a").await.unwrap().count, 1, "{endpoint}");
    }
    let plain = Client::new(Config::new([format!("unix://{sockets}/plain.sock")]));
    assert_eq!(plain.unwrap().get("a").await.unwrap().count, 1);
    let (unchecked, _) = options(files.path(), "client", "client");
    let unchecked = client(&member.url(), unchecked.insecure_skip_verify());
    unchecked.get("a").await.unwrap();

    let id = member.cluster.status(0).await.unwrap().leader;
    for (verb, expected) in [
        ("endpoint health --cluster", "https://localhost"),
        ("endpoint status --cluster", "https://localhost"),
        ("endpoint hashkv", "127.0.0.1"),
        ("defrag --cluster", "Finished"),
        (&format!("move-leader {id:x}"), "Leadership"),
        (&format!("snapshot save {sockets}/copy"), "Snapshot saved"),
        ("lock name echo held", "held"),
    ] {
        let output = succeed(&mut command(&format!(
            "--endpoints=127.0.0.1:{port} {flags} {verb}"
        )));
        assert!(output.starts_with(expected), "{verb}: {output}");
    }

    let names = NameServer::start().unwrap();
    names.list("_etcd-client-ssl._tcp.example.org", &[port]);
    let mut found = command("--discovery-srv=example.org --insecure-discovery=false get a");
    found.env("QUOIN_DNS_SERVER", names.address());
    for (name, file) in [
        ("CACERT", "ca.crt"),
        ("CERT", "client.crt"),
        ("KEY", "client.key"),
    ] {
        found.env(format!("ETCDCTL_{name}"), files.path().join(file));
    }
    assert_eq!(succeed(&mut found), "a\n1\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_failed_handshake_names_its_cause() {
    let (folder, authority) = authority();
    let (files, other) = (
        folder.path(),
        Authority::new(folder.path(), "other").unwrap(),
    );
    authority
        .issue("old", &Profile::client("old").expired())
        .unwrap();
    other.client("stranger").unwrap();
    let member = Secured::start(files).await;
    let (url, good) = (member.url(), options(files, "ca", "client"));
    let ca = files.join("ca.crt");
    let anonymous = (
        Tls::new().ca_file(&ca),
        format!("--cacert={}", ca.display()),
    );
    for ((tls, flags), cause) in [
        (options(files, "other", "client"), "unknown authority"),
        (options(files, "ca", "old"), "expired certificate"),
        (options(files, "ca", "stranger"), "remote error: tls:"),
        (anonymous, "certificate required"),
    ] {
        // Neither has a time limit, so both must give up by themselves.
        let client = client(&url, tls);
        let put = client.put(Put::new("a", "1")).await.unwrap_err();
        for error in [put, client.watch("a").await.unwrap_err()] {
            assert!(
                matches!(
                    error,
                    Error::Handshake {
                        is_rejected: true,
                        ..
                    }
                ),
                "{error:?}"
            );
            assert!(error.to_string().contains(cause), "{error}");
            assert!(error.certainly_not_executed());
        }
        let line = format!("--endpoints={url} {flags} user list");
        let (status, _, errors) = finish(&mut command(&line), "");
        assert!(status == 1 && errors.contains(cause), "{errors}");
        let next = match cause {
            "unknown authority" => "Next: give the CA",
            _ => "Next: give --cert",
        };
        assert!(errors.contains(next), "{errors}");
    }
    let misnamed = client(&url, good.0.clone().server_name("elsewhere.org"));
    let error = misnamed.get("a").await.unwrap_err().to_string();
    assert!(error.contains("elsewhere.org"), "{error}");

    // Plain text on the TLS port looks like a member that is going down, so it is retried.
    let (sender, mut failures) = tokio::sync::mpsc::unbounded_channel();
    let plain = Client::builder(Config::new([url.replace("https", "http")]));
    let plain = plain.on_handshake_failure(move |error| drop(sender.send(error.to_string())));
    let plain = plain.build().unwrap();
    tokio::select! {
        reply = plain.get("a") => panic!("{reply:?}"),
        failure = failures.recv() => assert!(failure.unwrap().contains("use an https endpoint")),
    }

    // The same client succeeds once its files have been replaced.
    let rotated = client(&url, options(files, "ca", "old").0);
    rotated.get("a").await.unwrap_err();
    authority.client("old").unwrap();
    let reply = tokio::time::timeout(Duration::from_secs(30), rotated.get("a"));
    assert_eq!(reply.await.unwrap().unwrap().count, 0);

    let (status, _, errors) = finish(&mut command("--cacert=missing.crt get a"), "");
    let expected = "Error: open missing.crt: no such file or directory\n";
    assert_eq!((status, errors.as_str()), (128, expected));
}
