//! Where each member lives, and that a directory keeps meaning one cluster.
//!
//! The first start records the shape of the cluster in a small file. A later start takes the
//! shape from there, and refuses flags that contradict it, because the data would not fit them.

use std::fs::{self, File, TryLockError};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use quoin_base::atomic_file;
use quoin_tls::{Credentials, Identity, Settings};
use serde::{Deserialize, Serialize};

use super::LocalError;
use super::arguments::Arguments;

/// One member of the plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberPlan {
    pub(crate) name: String,
    pub(crate) client_url: String,
    pub(crate) peer_url: String,
    /// The ports of both URLs.
    pub(crate) ports: [u16; 2],
    pub(crate) data_directory: PathBuf,
    pub(crate) log_file: PathBuf,
    /// The directory of the cluster's certificates, if it uses TLS.
    pub(crate) certificates: Option<PathBuf>,
    /// The origin of the console's relay, if there is one.
    pub(crate) console_origin: Option<String>,
}

/// The whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Absolute.
    pub(crate) directory: PathBuf,
    pub(crate) members: Vec<MemberPlan>,
    /// This start created the cluster, and not on the default ports, because one was in use.
    pub(crate) has_moved: bool,
}

/// What the file holds.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Shape {
    members: u16,
    base_port: u16,
    #[serde(default)]
    tls: bool,
}

/// Creates the cluster's directory, or checks the flags against the cluster that it holds.
/// The returned file is the directory's lock.
pub(crate) fn claim(arguments: &Arguments) -> Result<(Plan, File), LocalError> {
    let directory = arguments.directory();
    let shown = directory.display();
    let failed = |error: io::Error| LocalError(format!("cannot use {shown}: {error}"));
    fs::create_dir_all(directory).map_err(failed)?;
    let lock = File::open(directory).map_err(failed)?;
    // Where directories cannot be locked, the members' own locks still protect the data.
    if let Err(TryLockError::WouldBlock) = lock.try_lock() {
        return Err(LocalError(format!(
            "another quoin local runs in {shown}; stop it, or choose another --directory"
        )));
    }
    let absolute = fs::canonicalize(directory).map_err(failed)?;
    let path = directory.join(SHAPE_FILE);
    let plan = match fs::read(&path) {
        Ok(bytes) => Plan::new(&absolute, &recorded_shape(&bytes, arguments)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let shape = new_shape(arguments)?;
            let text = serde_json::to_vec(&shape).unwrap_or_default();
            // Found empty after a loss of power, it would keep the members from their data.
            atomic_file::write(&path, &text).map_err(failed)?;
            Plan {
                has_moved: shape.base_port != arguments.base_port.unwrap_or(BASE_PORT),
                ..Plan::new(&absolute, &shape)
            }
        }
        Err(error) => return Err(failed(error)),
    };
    if let Some(certificates) = plan.certificates() {
        let names = plan.members.iter().map(|member| member.name.as_str());
        let names: Vec<_> = names.chain([CLIENT_NAME, quoin_tls::ANONYMOUS]).collect();
        quoin_tls::trial_authority(certificates, &names)
            .map_err(|error| LocalError(error.to_string()))?;
    }
    Ok((plan, lock))
}

impl Plan {
    fn new(directory: &Path, shape: &Shape) -> Self {
        let scheme = if shape.tls { "https" } else { "http" };
        let member = |(number, ports): (u16, [u16; 2])| {
            let name = format!("m{number}");
            let [client_url, peer_url] = ports.map(|port| format!("{scheme}://127.0.0.1:{port}"));
            MemberPlan {
                client_url,
                peer_url,
                ports,
                data_directory: directory.join(&name),
                log_file: directory.join(format!("{name}.log")),
                certificates: shape.tls.then(|| directory.join("tls")),
                console_origin: None,
                name,
            }
        };
        let ports = ports(shape.members, shape.base_port);
        Self {
            directory: directory.to_owned(),
            members: (1..).zip(ports).map(member).collect(),
            has_moved: false,
        }
    }

    /// The directory of the certificates, if the cluster uses TLS.
    pub(crate) fn certificates(&self) -> Option<&Path> {
        self.members.first()?.certificates.as_deref()
    }

    /// `--initial-cluster` of all members.
    pub(crate) fn initial_cluster(&self) -> String {
        let pairs = self
            .members
            .iter()
            .map(|member| format!("{}={}", member.name, member.peer_url));
        pairs.collect::<Vec<_>>().join(",")
    }

    /// Client endpoints, comma separated, as tools take them.
    pub(crate) fn endpoints(&self) -> String {
        self.members
            .iter()
            .map(|member| &*member.client_url)
            .collect::<Vec<_>>()
            .join(",")
    }
}

/// The CA's certificate, and the certificate and key of `name`, in `directory`.
pub(crate) fn tls_files(directory: &Path, name: &str) -> [PathBuf; 3] {
    ["ca.crt", &format!("{name}.crt"), &format!("{name}.key")].map(|file| directory.join(file))
}

/// The credentials of the client `name`, from the directory of certificates if there is one.
pub(crate) fn client_credentials(
    directory: Option<&Path>,
    name: &str,
) -> Result<Credentials, LocalError> {
    let mut settings = Settings::default();
    if let Some(directory) = directory {
        let [ca, certificate, key] = tls_files(directory, name);
        settings.trusted_ca = Some(ca.into());
        settings.identity = Some(Identity::new(certificate, key));
    }
    Credentials::load(settings).map_err(|error| LocalError(error.to_string()))
}

/// Binds each port for a moment, and names the first that cannot be bound.
pub(crate) fn check_ports(ports: impl IntoIterator<Item = u16>) -> Result<(), String> {
    ports.into_iter().try_for_each(|port| {
        let bound = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(drop);
        bound.map_err(|error| format!("port of 127.0.0.1:{port} cannot be had ({error})"))
    })
}

/// The client and peer port of each member.
fn ports(members: u16, base_port: u16) -> impl Iterator<Item = [u16; 2]> {
    let port = move |at: u16| base_port.saturating_add(at.saturating_mul(PORTS_PER_MEMBER));
    (0..members).map(move |at| [port(at), port(at).saturating_add(1)])
}

/// The shape of a new cluster, on ports that are free now.
fn new_shape(arguments: &Arguments) -> Result<Shape, LocalError> {
    let members = arguments.members.unwrap_or(MEMBERS_COUNT);
    let check = |base_port| check_ports(ports(members, base_port).flatten());
    let base_port = match arguments.base_port {
        Some(port) => check(port).map(|()| port).map_err(|reason| {
            format!("{reason}; choose another --base-port, or leave it out to get free ports")
        }),
        None => free_base_port(BASE_PORT, members)
            .ok_or_else(|| "no free ports were found; choose a --base-port".to_owned()),
    };
    Ok(Shape {
        members,
        base_port: base_port.map_err(LocalError)?,
        tls: arguments.tls,
    })
}

/// Searches upwards in steps of 100, so that the last two digits of a port keep their meaning.
fn free_base_port(first: u16, members: u16) -> Option<u16> {
    let mut candidates = (first..=65000).step_by(100).take(100);
    candidates.find(|base_port| check_ports(ports(members, *base_port).flatten()).is_ok())
}

fn recorded_shape(bytes: &[u8], arguments: &Arguments) -> Result<Shape, LocalError> {
    let shown = arguments.directory().display();
    let found: Shape = serde_json::from_slice(bytes)
        .map_err(|error| LocalError(format!("{shown}/{SHAPE_FILE} is damaged: {error}")))?;
    let wanted = Shape {
        members: arguments.members.unwrap_or(found.members),
        base_port: arguments.base_port.unwrap_or(found.base_port),
        tls: arguments.tls || found.tls,
    };
    if found == wanted {
        return Ok(found);
    }
    let tls = if found.tls { "with" } else { "without" };
    Err(LocalError(format!(
        "{shown} holds a cluster of {} members at --base-port {}, {tls} --tls; start it with \
         these, or choose another --directory",
        found.members, found.base_port
    )))
}

/// The common name of the client's certificate: once authentication is enabled, members take
/// it for the user.
pub(crate) const CLIENT_NAME: &str = "root";
/// etcd's client port.
pub(crate) const BASE_PORT: u16 = 2379;
const MEMBERS_COUNT: u16 = 3;
const SHAPE_FILE: &str = "cluster.json";
/// Members stand ten ports apart, so that 2379 and 2380 keep their meaning.
const PORTS_PER_MEMBER: u16 = 10;

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn claim_in(directory: &Path, flags: &[&str]) -> Result<Plan, String> {
        let start = ["local", "--directory", directory.to_str().unwrap()];
        let arguments = Arguments::parse_from(start.iter().chain(flags));
        let (plan, lock) = claim(&arguments).map_err(|error| error.to_string())?;
        // Closing would not do: a child that another test is forking shares the descriptor.
        lock.unlock().unwrap();
        Ok(plan)
    }

    #[test]
    fn a_directory_keeps_the_shape_it_was_made_with() {
        let directory = tempfile::tempdir().unwrap();
        let released = r#"{"members":3,"base_port":2379}"#;
        fs::write(directory.path().join(SHAPE_FILE), released).unwrap();
        let plan = claim_in(directory.path(), &[]).unwrap();
        assert_eq!(claim_in(directory.path(), &["--members=3"]).unwrap(), plan);
        assert_eq!(
            plan.initial_cluster(),
            "m1=http://127.0.0.1:2380,m2=http://127.0.0.1:2390,m3=http://127.0.0.1:2400"
        );
        for flag in ["--members=5", "--base-port=3000", "--tls"] {
            let refusal = claim_in(directory.path(), &[flag]).unwrap_err();
            let shape = "3 members at --base-port 2379, without --tls";
            assert!(refusal.contains(shape), "{refusal}");
        }
    }

    #[test]
    fn a_busy_port_is_passed_over_or_refused_and_never_recorded() {
        let busy = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        // The peer port of the second member.
        let base_port = busy.local_addr().unwrap().port() - 11;
        assert!(free_base_port(base_port, 2).is_none_or(|free| free > base_port));
        let directory = tempfile::tempdir().unwrap();
        let mut arguments = Arguments::parse_from(["local", "--members=2"]);
        arguments.directory = Some(directory.path().to_owned());
        arguments.base_port = Some(base_port);
        let refusal = claim(&arguments).unwrap_err().to_string();
        assert!(refusal.contains("choose another --base-port"), "{refusal}");
        assert!(!directory.path().join(SHAPE_FILE).exists());
    }
}
