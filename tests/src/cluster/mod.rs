//! Several members that know each other, in one temporary folder.
//!
//! The same code starts Quoin and the reference server: their flags are the
//! same. Members are addressed by position. When a test panics while it holds
//! a cluster, the end of every member's log is printed and the folder kept.

mod arguments;
mod key_file;
mod members;
mod options;
mod readiness;

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use quoin_proto::etcdserverpb::{
    StatusRequest, StatusResponse, kv_client::KvClient, lease_client::LeaseClient,
    maintenance_client::MaintenanceClient, watch_client::WatchClient,
};
use tempfile::TempDir;
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};

use self::arguments::Threads;
pub use self::options::Options;
use crate::{
    Error, Result, binaries,
    interpose::{self, Control, Recorder},
    mutual_tls::{self, TlsFiles},
    ports::{self, Reservation},
    process::Process,
    wait,
    wires::Wires,
};

/// Where members listen, unless a test says otherwise.
const HOST: &str = "127.0.0.1";

/// Lines of each log shown when a test fails.
const LOG_LINES_SHOWN: usize = 25;

/// Characters of each of these lines.
const LOG_COLUMNS_SHOWN: usize = 240;

/// One member: its addresses for good, its process while it runs.
#[derive(Debug)]
pub struct Member {
    /// `m0`, `m1` and so on; also the name it has in the cluster.
    pub name: String,
    /// Scheme of both listeners.
    pub scheme: &'static str,
    /// Address of both listeners.
    pub host: String,
    /// Port of the client listener.
    pub client_port: u16,
    /// Port of the peer listener.
    pub peer_port: u16,
    /// Port that peers dial instead, if there are wires between the members.
    pub wire_port: Option<u16>,
    /// Port that clients may dial instead, if there are wires.
    pub client_wire_port: Option<u16>,
    /// Its own binary, if not that of all.
    pub binary: Option<PathBuf>,
    /// Its data directory.
    pub data: PathBuf,
    /// Its log, appended to over restarts.
    pub log: PathBuf,
    /// The running process.
    pub process: Option<Process>,
    /// Of one that joins a running cluster: its `--initial-cluster`.
    pub joins: Option<String>,
    /// Flags of its own, behind those of all.
    pub flags: Vec<String>,
    /// Faults of its disk and its clock, if they can be made to fail.
    pub control: Option<Control>,
}

impl Member {
    /// Where its peers dial it.
    #[must_use]
    pub fn peer_url(&self) -> String {
        let port = self.wire_port.unwrap_or(self.peer_port);
        format!("{}://{}:{port}", self.scheme, self.host)
    }

    /// Where it serves clients.
    #[must_use]
    pub fn client_url(&self) -> String {
        format!("{}://{}:{}", self.scheme, self.host, self.client_port)
    }

    /// Where clients reach it through its wire, if it has one.
    #[must_use]
    pub fn wired_url(&self) -> String {
        let port = self.client_wire_port.unwrap_or(self.client_port);
        format!("{}://{}:{port}", self.scheme, self.host)
    }
}

/// Members started together. Dropping it kills all of them.
#[derive(Debug)]
pub struct Cluster {
    members: Vec<Member>,
    binary: PathBuf,
    /// `None` if the caller has chosen the binary, which may be etcd or be measured.
    threads: Option<Threads>,
    flags: Vec<String>,
    environment: Vec<(String, String)>,
    wires: Option<Wires>,
    discovery: Option<String>,
    interposed: bool,
    recorder: Option<Recorder>,
    tls: Option<TlsFiles>,
    key_file: Option<PathBuf>,
    folder: Option<TempDir>,
    ports: Vec<Reservation>,
}

impl Cluster {
    /// Starts all members and waits until each of them serves.
    ///
    /// # Errors
    /// A member does not start or does not serve in time.
    pub async fn start(options: Options) -> Result<Self> {
        let mut cluster = Self::prepare(options)?;
        cluster.start_all()?;
        let ready = cluster.wait_ready().await;
        // The caller gets no cluster, so `Drop` runs before its panic and would not report.
        ready.inspect_err(|_| cluster.report())?;
        Ok(cluster)
    }

    /// Chooses addresses and folders, starts nothing.
    ///
    /// # Errors
    /// No port or no folder can be had, or the binary does not build.
    pub fn prepare(options: Options) -> Result<Self> {
        let is_ours = options.binary.is_none() && std::env::var_os("QUOIN_SERVER").is_none();
        let threads = is_ours.then(Threads::of_this_test);
        let binary = options.binary.map_or_else(binaries::quoin, Ok)?;
        let mut builder = tempfile::Builder::new();
        let folder = match options.place {
            Some(place) => builder.prefix("quoin-").tempdir_in(place),
            None => builder.prefix("quoin-").tempdir(),
        };
        let folder = folder.map_err(Error::io("temporary folder"))?;
        let trace = folder.path().join("trace");
        let recorder = options.recorded.then(|| Recorder::create(&trace));
        let tls = options
            .tls
            .then(|| TlsFiles::write(folder.path()))
            .transpose()?;
        let tls_flags = tls.iter().flat_map(TlsFiles::member_flags);
        let key_file = options.encrypted.then(|| folder.path().join("members.key"));
        let mut key_flag = None;
        if let Some(path) = &key_file {
            key_file::create(path)?;
            key_flag = Some(format!("--encryption-key-file={}", path.display()));
        }
        let (flags, environment) = (
            tls_flags.chain(key_flag).chain(options.flags).collect(),
            options.environment,
        );
        let mut cluster = Self {
            members: Vec::new(),
            binary,
            threads,
            flags,
            environment,
            wires: options.wired.then(Wires::default),
            discovery: options.discovery,
            interposed: options.interposed,
            recorder: recorder.transpose()?,
            tls,
            key_file,
            folder: Some(folder),
            ports: Vec::new(),
        };
        for _ in 0..options.members_count {
            cluster.prepare_member()?;
        }
        Ok(cluster)
    }

    /// Chooses addresses and a folder for one more member; returns its position.
    ///
    /// # Errors
    /// No port can be had.
    pub(crate) fn prepare_member(&mut self) -> Result<usize> {
        let position = self.members.len();
        let name = format!("m{position}");
        let folder = self.folder.as_ref().map_or(Path::new(""), TempDir::path);
        let reserved = [Reservation::new()?, Reservation::new()?];
        let [client_port, peer_port] = reserved.each_ref().map(Reservation::port);
        self.ports.extend(reserved);
        let lay = |port, for_peers| {
            let wires = self.wires.as_ref();
            let port = wires.map(|wires| wires.lay(position, port, for_peers));
            port.transpose()
        };
        let control = self.interposed.then(|| interpose::place(folder, &name));
        let (data, control) = match control.transpose()? {
            Some((data, control)) => (data, Some(control)),
            None => (folder.join(&name), None),
        };
        self.members.push(Member {
            scheme: if self.tls.is_some() { "https" } else { "http" },
            host: HOST.to_owned(),
            client_port,
            peer_port,
            wire_port: lay(peer_port, true)?,
            client_wire_port: lay(client_port, false)?,
            binary: None,
            data,
            log: folder.join(format!("{name}.log")),
            process: None,
            joins: None,
            flags: Vec::new(),
            control,
            name,
        });
        Ok(position)
    }

    /// Starts every member that does not run.
    ///
    /// # Errors
    /// A process cannot be started.
    pub fn start_all(&mut self) -> Result<()> {
        (0..self.members.len()).try_for_each(|position| self.start_member(position))
    }

    /// Starts one member, unless it runs, on the data it has.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start_member(&mut self, position: usize) -> Result<()> {
        self.start_member_with(position, &[])
    }

    /// The same with environment variables for this once.
    ///
    /// # Errors
    /// As [`Self::start_member`].
    pub fn start_member_with(
        &mut self,
        position: usize,
        variables: &[(&str, String)],
    ) -> Result<()> {
        let arguments = self.arguments(position);
        let all = self.binary.clone();
        let mut environment = self.environment.clone();
        environment.extend(self.interposed_environment(position)?);
        let owned = |(name, value): &(&str, String)| ((*name).to_owned(), value.clone());
        environment.extend(variables.iter().map(owned));
        let member = self.member_mut(position)?;
        if member.process.is_some() {
            return Ok(());
        }
        let binary = member.binary.clone().unwrap_or(all);
        let log = member.log.clone();
        let process = Process::spawn(&member.name, &binary, &arguments, &environment, &log)?;
        let id = process.id();
        member.process = Some(process);
        if let Some(wires) = &self.wires {
            wires.started(position, id);
        }
        Ok(())
    }

    /// Faults of one member's disk and clock.
    ///
    /// # Errors
    /// There is no such member, or it was not to be [`Options::interposed`].
    pub fn control(&self, position: usize) -> Result<&Control> {
        let control = self.member(position)?.control.as_ref();
        control.ok_or_else(|| Error::malformed("cluster", "started without a control"))
    }

    /// The certificates, with [`Options::tls`].
    #[must_use]
    pub fn tls(&self) -> Option<&TlsFiles> {
        self.tls.as_ref()
    }

    /// The members' key file, with [`Options::encrypted`]. It is outside their data directories.
    #[must_use]
    pub fn key_file(&self) -> Option<&Path> {
        self.key_file.as_deref()
    }

    /// The trace, if there is one. Members have their position plus 1 as tags.
    #[must_use]
    pub fn recorder(&self) -> Option<&Recorder> {
        self.recorder.as_ref()
    }

    /// Starts members without faults and trace from now on.
    pub fn stop_recording(&mut self) {
        self.recorder = None;
        let members = self.members.iter_mut();
        members.for_each(|member| member.control = None);
    }

    fn interposed_environment(&self, position: usize) -> Result<Vec<(String, String)>> {
        let member = self.member(position)?;
        let (Some(control), Some(root)) = (&member.control, member.data.parent()) else {
            return Ok(Vec::new());
        };
        let trace = self.recorder.as_ref().map(Recorder::path);
        let tag = u8::try_from(position + 1).ok();
        interpose::environment(root, Some(control), trace.zip(tag))
    }

    /// Kills one member with SIGKILL.
    ///
    /// # Errors
    /// There is no such member or it cannot be waited for.
    pub fn kill(&mut self, position: usize) -> Result<()> {
        let member = self.member_mut(position)?;
        if let Some(mut process) = member.process.take() {
            process.kill()?;
            ports::wait_closed(&member.host, member.peer_port);
        }
        Ok(())
    }

    /// Kills every member with SIGKILL.
    ///
    /// # Errors
    /// A member cannot be waited for.
    pub fn kill_all(&mut self) -> Result<()> {
        (0..self.members.len()).try_for_each(|position| self.kill(position))
    }

    /// Ends one member with SIGTERM and waits for it; returns its log.
    ///
    /// # Errors
    /// It does not end in time.
    pub async fn terminate(&mut self, position: usize) -> Result<String> {
        let Some(mut process) = self.member_mut(position)?.process.take() else {
            return Ok(String::new());
        };
        process.terminate()?;
        process.wait_ended(wait::DEADLINE).await?;
        Ok(process.output())
    }

    /// Names and logs of all members, over all their starts.
    #[must_use]
    pub fn logs(&self) -> Vec<(String, String)> {
        let named = |member: &Member| {
            let log = fs::read(&member.log).unwrap_or_default();
            (member.name.clone(), String::from_utf8_lossy(&log).into())
        };
        self.members.iter().map(named).collect()
    }

    /// Leaves logs and data on the disk when the cluster is dropped; says where, once.
    pub fn keep(&mut self) -> Option<PathBuf> {
        self.folder.take().map(TempDir::keep)
    }

    /// The running process of a member.
    ///
    /// # Errors
    /// It does not run.
    pub fn process(&mut self, position: usize) -> Result<&mut Process> {
        let process = self.member_mut(position)?.process.as_mut();
        process.ok_or_else(|| Error::malformed("cluster", format!("m{position} does not run")))
    }

    /// A member.
    ///
    /// # Errors
    /// There is no such member.
    pub fn member(&self, position: usize) -> Result<&Member> {
        self.members
            .get(position)
            .ok_or_else(|| Error::malformed("cluster", "no such member"))
    }

    /// Number of members, running or not.
    #[must_use]
    pub fn members_count(&self) -> usize {
        self.members.len()
    }

    /// The client URL of a member.
    #[must_use]
    pub fn url(&self, position: usize) -> String {
        let member = self.members.get(position);
        member.map_or_else(String::new, Member::client_url)
    }

    /// All client URLs.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        (0..self.members.len())
            .map(|position| self.url(position))
            .collect()
    }

    /// All client URLs, through the wires if there are any.
    #[must_use]
    pub fn wired_urls(&self) -> Vec<String> {
        self.members.iter().map(Member::wired_url).collect()
    }

    /// What the members reach each other through, with [`Options::wired`].
    ///
    /// # Errors
    /// There are no wires.
    pub fn wires(&self) -> Result<&Wires> {
        let wires = self.wires.as_ref();
        wires.ok_or_else(|| Error::malformed("cluster", "there are no wires to cut"))
    }

    /// Runs another binary from the next start of a member on.
    pub fn set_binary(&mut self, binary: PathBuf) {
        (self.binary, self.threads) = (binary, None);
    }

    /// Positions of the members that run.
    #[must_use]
    pub fn running(&self) -> Vec<usize> {
        let running = self.members.iter().enumerate();
        running
            .filter(|(_, member)| member.process.is_some())
            .map(|(position, _)| position)
            .collect()
    }

    /// A connection to one member, made at the first call on it.
    ///
    /// # Errors
    /// The URL is not one.
    pub fn channel(&self, position: usize) -> Result<Channel> {
        channel(&self.url(position))
    }

    /// KV calls to one member.
    ///
    /// # Errors
    /// As [`Self::channel`].
    pub fn kv(&self, position: usize) -> Result<KvClient<Channel>> {
        Ok(KvClient::new(self.channel(position)?).max_decoding_message_size(usize::MAX))
    }

    /// Watch calls to one member.
    ///
    /// # Errors
    /// As [`Self::channel`].
    pub fn watch(&self, position: usize) -> Result<WatchClient<Channel>> {
        Ok(WatchClient::new(self.channel(position)?).max_decoding_message_size(usize::MAX))
    }

    /// Lease calls to one member.
    ///
    /// # Errors
    /// As [`Self::channel`].
    pub fn lease(&self, position: usize) -> Result<LeaseClient<Channel>> {
        Ok(LeaseClient::new(self.channel(position)?))
    }

    /// One member's view of itself and the cluster.
    ///
    /// # Errors
    /// The call fails.
    pub async fn status(&self, position: usize) -> Result<StatusResponse> {
        let mut client = MaintenanceClient::new(self.channel(position)?);
        let reply = client.status(StatusRequest {}).await;
        reply
            .map(tonic::Response::into_inner)
            .map_err(refused("status"))
    }

    pub(crate) fn member_mut(&mut self, position: usize) -> Result<&mut Member> {
        let member = self.members.get_mut(position);
        member.ok_or_else(|| Error::malformed("cluster", "no such member"))
    }

    /// Prints the end of every log.
    #[expect(clippy::print_stderr, reason = "the report of a failed test")]
    pub(crate) fn report(&self) {
        for member in &self.members {
            let log = fs::read_to_string(&member.log).unwrap_or_default();
            let skipped = log.lines().count().saturating_sub(LOG_LINES_SHOWN);
            eprintln!("--- {} ({})", member.name, member.log.display());
            for line in log.lines().skip(skipped) {
                eprintln!(
                    "{}",
                    line.chars().take(LOG_COLUMNS_SHOWN).collect::<String>()
                );
            }
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.members
            .iter_mut()
            .for_each(|member| drop(member.process.take()));
        if thread::panicking() {
            self.report();
            self.keep();
        }
    }
}

/// A connection to `url`, made at the first call on it.
///
/// # Errors
/// The URL is not one.
pub fn channel(url: &str) -> Result<Channel> {
    let endpoint = Endpoint::from_shared(url.to_owned());
    let endpoint = endpoint.map_err(|error| Error::malformed(url, error.to_string()))?;
    let endpoint = endpoint.connect_timeout(Duration::from_secs(2));
    Ok(match url.starts_with("https://") {
        true => endpoint.connect_with_connector_lazy(mutual_tls::Connect),
        false => endpoint.connect_lazy(),
    })
}

/// Whether a member refuses for the sake of its state, so that clients ask another one.
#[must_use]
pub fn is_quarantine(status: &Status) -> bool {
    status.code() == Code::Unavailable && status.message().contains("quoinctl member repair")
}

/// Turns a status into an error that names the call.
pub fn refused(what: &str) -> impl FnOnce(Status) -> Error {
    let what = what.to_owned();
    move |status| Error::Refused {
        what,
        code: status.code(),
        message: status.message().to_owned(),
    }
}

/// Copies nothing, names only: a member's write-ahead log folder and backend
/// folder lie under its data directory.
#[must_use]
pub fn files_under(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = fs::read_dir(&folder) else {
            continue;
        };
        for path in entries.flatten().map(|entry| entry.path()) {
            if path.is_dir() {
                folders.push(path);
            } else {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}
