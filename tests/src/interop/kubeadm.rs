//! kubeadm's certificates and static Pod manifests, run as a kubelet would run them.
//!
//! The command lines of the `etcd` and `kube-apiserver` manifests are started unchanged but for
//! the program. kubeadm refuses a loopback address and has fixed ports, so the case runs in a
//! network namespace of its own, without any route out. `--rootfs` keeps kubeadm's files in a
//! temporary folder.

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

use super::{
    languages::folder,
    programs::{self, STEP_DEADLINE, Tell, find_folder, output, same, spawn, wait_for},
};
use crate::{Error, Result, binaries, http, process::Process};

/// The flag with which `interop` runs itself inside the namespace; its value is the server.
pub const INSIDE_FLAG: &str = "kubeadm-inside";

/// The node's address, from the range for documentation, on the namespace's loopback device.
const ADDRESS: &str = "192.0.2.10";

/// Installed when Kubernetes is not in `PATH`.
const PACKAGES: [&str; 2] = ["kubernetes-server=1.34", "kubernetes-client=1.34"];

/// Runs the case on `server`, or on Quoin, in a child with its own network and process ids.
///
/// # Errors
/// Kubernetes or the namespaces cannot be had, or a step fails.
pub async fn run(server: Option<PathBuf>, tell: Tell<'_>) -> Result<()> {
    let server = server.map_or_else(binaries::quoin, Ok)?;
    // Installed here, because the namespace has no network.
    kubernetes()?;
    let mut command = Command::new("unshare");
    command.args([
        "--map-root-user",
        "--net",
        "--pid",
        "--kill-child",
        "--mount-proc",
    ]);
    command.arg(env::current_exe().map_err(Error::io("own executable"))?);
    command.arg(format!("--{INSIDE_FLAG}")).arg(server);
    let logs = tempfile::tempdir().map_err(Error::io("temporary folder"))?;
    let mut inside = spawn("kubeadm", &command, logs.path())?;
    let status = inside.wait_ended(5 * STEP_DEADLINE).await;
    inside.output().lines().for_each(tell);
    same("exit code; see the output above", Some(0), status?.code())
}

/// The case itself; expects an empty network namespace.
///
/// # Errors
/// A step fails.
pub async fn run_inside(server: &Path, tell: Tell<'_>) -> Result<()> {
    // Fails on a machine's own network, before anything is changed there.
    let devices = output(Command::new("ip").args(["-oneline", "link", "show", "up"]))?;
    same("network devices that are up", "", &devices)?;
    programs::run(Command::new("ip").args(["link", "set", "lo", "up"]))?;
    programs::run(Command::new("ip").args(["address", "add", ADDRESS, "dev", "lo"]))?;

    let temporary = tempfile::tempdir().map_err(Error::io("temporary folder"))?;
    let node = Node {
        folder: temporary.path().to_owned(),
        programs: kubernetes()?,
    };
    let version = node.generate()?;
    tell(&format!(
        "kubeadm {version} generated certificates and manifests"
    ));
    let mut store = node.start_store(server).await?;
    tell("the etcd manifest's command runs, and its three probes answer");

    let api = node.command("kube-apiserver", &node.programs.join("kube-apiserver"))?;
    let mut api = spawn("kube-apiserver", &api, &node.folder)?;
    node.wait_ready(&mut api).await?;
    node.create("kept")?;
    node.cycle("before").await?;
    tell("kube-apiserver over mutual TLS: create, list, watch, delete");

    store.kill()?;
    let _store = node.start_store(server).await?;
    node.wait_ready(&mut api).await?;
    node.cycle("after").await?;
    tell("the same after the store was killed and restarted");
    Ok(())
}

/// The folder with kubeadm, kube-apiserver and kubectl; installs them if necessary.
fn kubernetes() -> Result<PathBuf> {
    let prefix = folder().join("kubernetes");
    let programs = ["kubeadm", "kube-apiserver", "kubectl"];
    if let Some(found) = find_folder(&programs, vec![prefix.join("bin")]) {
        return Ok(found);
    }
    let mut install = Command::new("micromamba");
    install.args([
        "create",
        "--yes",
        "--quiet",
        "--channel=conda-forge",
        "--prefix",
    ]);
    programs::run(install.arg(&prefix).args(PACKAGES)).map_err(|error| {
        let advice = "put a folder with kubeadm, kube-apiserver and kubectl (1.31 or later) into \
                      PATH, or let micromamba install them";
        Error::malformed(advice, error.to_string())
    })?;
    Ok(prefix.join("bin"))
}

/// A control plane node without a kubelet.
struct Node {
    /// Holds the logs, and kubeadm's root directory as `root`.
    folder: PathBuf,
    /// Holds the programs of Kubernetes.
    programs: PathBuf,
}

impl Node {
    /// Runs the phases of `kubeadm init` that only write files; returns kubeadm's version.
    fn generate(&self) -> Result<String> {
        let kubeadm = || Command::new(self.programs.join("kubeadm"));
        let version = output(kubeadm().args(["version", "--output=short"]))?;
        // The link makes the paths in the manifests valid outside kubeadm's root too.
        let (root, state) = (self.folder.join("root"), self.folder.join("state"));
        let state_in_root = root.join(state.strip_prefix("/").unwrap_or(&state));
        fs::create_dir_all(&state_in_root).map_err(Error::io("kubeadm's root"))?;
        symlink(&state_in_root, &state).map_err(Error::io("kubeadm's root"))?;
        let api_version = "kubeadm.k8s.io/v1beta4";
        let init = serde_json::json!({
            "apiVersion": api_version,
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": ADDRESS},
            "nodeRegistration": {"name": "node", "criSocket": "unix:///none.sock"},
        });
        let cluster = serde_json::json!({
            "apiVersion": api_version,
            "kind": "ClusterConfiguration",
            // Without a version kubeadm would ask the internet for the latest one.
            "kubernetesVersion": version,
            "certificatesDir": state.join("pki"),
            "etcd": {"local": {"dataDir": state.join("etcd")}},
        });
        let written = fs::write(
            root.join("kubeadm.yaml"),
            format!("{init}\n---\n{cluster}\n"),
        );
        written.map_err(Error::io("kubeadm.yaml"))?;
        for phase in [
            "certs all",
            "etcd local",
            "control-plane apiserver",
            "kubeconfig super-admin",
        ] {
            let mut command = kubeadm();
            command.args(["init", "phase"]).args(phase.split(' '));
            programs::run(
                command
                    .args(["--config=/kubeadm.yaml", "--rootfs"])
                    .arg(&root),
            )?;
        }
        Ok(version)
    }

    /// The container of a static Pod manifest.
    fn container(&self, pod: &str) -> Result<Value> {
        let manifest = format!("root/etc/kubernetes/manifests/{pod}.yaml");
        let mut convert = self.kubectl("patch --local --type=json --patch=[] --filename");
        convert.arg(self.folder.join(&manifest));
        let container = output(convert.arg("--output=jsonpath={.spec.containers[0]}"))?;
        serde_json::from_str(&container)
            .map_err(|error| Error::malformed(manifest, error.to_string()))
    }

    /// The command line of a manifest, with `program` in place of its first word.
    fn command(&self, pod: &str, program: &Path) -> Result<Command> {
        let container = self.container(pod)?;
        let words = container["command"].as_array().into_iter().flatten();
        let mut command = Command::new(program);
        command.args(words.skip(1).filter_map(Value::as_str));
        Ok(command)
    }

    /// Starts the etcd manifest's command and waits for each of its probes.
    async fn start_store(&self, server: &Path) -> Result<Process> {
        let mut store = spawn("store", &self.command("etcd", server)?, &self.folder)?;
        let container = self.container("etcd")?;
        for name in ["startupProbe", "livenessProbe", "readinessProbe"] {
            let probe = &container[name]["httpGet"];
            // A probe has a port number, or the name of the container's only port.
            let port = probe["port"]
                .as_u64()
                .or(container["ports"][0]["containerPort"].as_u64());
            let port = port.and_then(|port| u16::try_from(port).ok());
            let (Some(port), Some(path)) = (port, probe["path"].as_str()) else {
                return Err(Error::malformed(
                    name,
                    format!("not an HTTP probe: {probe}"),
                ));
            };
            let answers = async || same(path, 200, http::get(port, path).await?.0);
            wait_for(name, &mut store, answers).await?;
        }
        Ok(store)
    }

    fn kubectl(&self, line: &str) -> Command {
        let mut command = Command::new(self.programs.join("kubectl"));
        command.arg("--kubeconfig");
        command.arg(self.folder.join("root/etc/kubernetes/super-admin.conf"));
        command.arg("--cache-dir").arg(self.folder.join("cache"));
        command.args(line.split(' '));
        command
    }

    /// Runs kubectl to its end.
    fn ask(&self, line: &str) -> Result<String> {
        output(self.kubectl(line).arg("--request-timeout=30s"))
    }

    /// Waits until the API server is ready, which includes its check of the store, and has
    /// created the default namespace.
    async fn wait_ready(&self, api: &mut Process) -> Result<()> {
        let ready = async || {
            self.ask("get --raw=/readyz")?;
            self.ask("get namespace default").map(drop)
        };
        wait_for("kube-apiserver to be ready", api, ready).await
    }

    /// Starts a watch that prints a line such as `ADDED name` for each event.
    fn watch(&self) -> Result<Process> {
        let mut watch = self.kubectl("get configmaps --watch --output-watch-events");
        watch.arg(r#"--output=jsonpath={.type} {.object.metadata.name}{"\n"}"#);
        spawn("watch", &watch, &self.folder)
    }

    /// Creates, lists and deletes a config map, under a watch. `kept` must be the only other.
    async fn cycle(&self, name: &str) -> Result<()> {
        let mut watch = self.watch()?;
        watch.wait_output("ADDED kept", STEP_DEADLINE).await?;
        let list = || self.ask("get configmaps --chunk-size=1 --output=jsonpath={..data.of}");
        self.create(name)?;
        watch
            .wait_output(&format!("ADDED {name}"), STEP_DEADLINE)
            .await?;
        same("list", format!("{name} kept"), list()?)?;
        self.ask(&format!("delete configmap {name}"))?;
        watch
            .wait_output(&format!("DELETED {name}"), STEP_DEADLINE)
            .await?;
        same("list", "kept", &list()?)
    }

    fn create(&self, name: &str) -> Result<String> {
        self.ask(&format!("create configmap {name} --from-literal=of={name}"))
    }
}
