//! The commands that `quoin local` suggests.
//!
//! Each works as pasted into a POSIX shell or zsh. Commands are indented by four spaces and prose
//! by two, and no command has a comment: an interactive zsh would take it for arguments.

use std::path::{Path, PathBuf};
use std::{env, fs};

use super::LocalError;
use super::cluster::Cluster;
use super::paint::Paint;
use super::settings::{CLIENT_NAME, Plan, tls_files};

/// The client that the suggested commands run.
#[derive(Debug, PartialEq, Eq)]
enum Tool {
    /// quoinctl, in the directory of this program.
    Beside(PathBuf),
    /// quoinctl, once this command has built it into that directory.
    Unbuilt(String, PathBuf),
    /// This program in `PATH`.
    Installed(&'static str),
    Missing,
}

impl Tool {
    fn find() -> Self {
        let folders = env::var_os("PATH").unwrap_or_default();
        let look_up = |name| env::split_paths(&folders).find(|it| it.join(name).is_file());
        let program = env::current_exe().unwrap_or_default();
        let own = program.parent().unwrap_or(Path::new("/")).to_owned();
        if own.join("quoinctl").is_file() {
            return match look_up("quoinctl") {
                Some(first) if first == own => Self::Installed("quoinctl"),
                _ => Self::Beside(own),
            };
        }
        // `cargo run` builds the server alone, and sets this variable for it.
        let manifest = env::var_os("CARGO_MANIFEST_DIR")
            .map(|server| Path::new(&server).with_file_name("client/ctl/Cargo.toml"));
        if let Some(manifest) = manifest.filter(|manifest| manifest.is_file()) {
            let folder = own.file_name().unwrap_or_default().to_string_lossy();
            let profile = word(if folder == "debug" { "dev" } else { &folder });
            let manifest = word(&manifest.to_string_lossy());
            let build = format!("cargo build --profile {profile} --manifest-path {manifest}");
            return Self::Unbuilt(build, own);
        }
        let mut names = ["quoinctl", "etcdctl"].into_iter();
        let found = names.find(|name| look_up(name).is_some());
        found.map_or(Self::Missing, Self::Installed)
    }
}

/// Writes the shell script that points clients at the cluster, and returns its lines.
pub(super) fn write_environment(plan: &Plan) -> Result<Vec<String>, LocalError> {
    let lines = exports(plan, &Tool::find());
    let path = plan.directory.join(ENVIRONMENT_FILE);
    match fs::write(&path, lines.join("\n") + "\n") {
        Ok(()) => Ok(lines),
        Err(error) => Err(LocalError(format!(
            "cannot write {}: {error}",
            path.display()
        ))),
    }
}

fn exports(plan: &Plan, tool: &Tool) -> Vec<String> {
    let mut lines = vec![format!("export ETCDCTL_ENDPOINTS={}", plan.endpoints())];
    if let Some(directory) = plan.certificates() {
        let files = tls_files(directory, CLIENT_NAME).map(|file| word(&file.to_string_lossy()));
        for (name, file) in ["CACERT", "CERT", "KEY"].iter().zip(files) {
            lines.push(format!("export ETCDCTL_{name}={file}"));
        }
    }
    if let Tool::Beside(folder) | Tool::Unbuilt(_, folder) = tool {
        let folder = word(&folder.to_string_lossy());
        lines.push(format!("export PATH={folder}:\"$PATH\""));
    }
    lines
}

/// What to do next; `environment` has the lines of [`write_environment`], and `console` is the
/// address of the console's relay, if there is one.
pub(super) fn next_text(
    cluster: &Cluster,
    environment: &[String],
    console: Option<String>,
    paint: Paint,
) -> String {
    let tool = Tool::find();
    let name = match tool {
        Tool::Installed(name) => name,
        _ => "quoinctl",
    };
    let mut commands = environment.to_vec();
    if let Tool::Unbuilt(build, _) = &tool {
        commands.push(build.clone());
    }
    let verbs = ["put hello world", "get hello", "member list -w table"];
    commands.extend(verbs.map(|verb| format!("{name} {verb}")));
    let condition = match tool {
        Tool::Missing => ", once quoinctl is installed",
        _ => "",
    };
    let mut text = format!("\n  {}", paint.bold("Try next"));
    text += &format!(", in another terminal{condition}:\n{}", block(&commands));
    let file = cluster.plan().directory.join(ENVIRONMENT_FILE);
    let file = file.display();
    text += &format!("\n  The exports are also in {file}. They work for etcdctl too.\n");
    if let Some(first) = cluster.running().first() {
        let direct = || format!("{}/console", first.plan.client_url);
        let address = paint.bold(console.unwrap_or_else(direct));
        text += &format!("  The web console is at {address}\n");
    }
    if let [first, _, _, ..] = cluster.running() {
        let name = &first.plan.name;
        text += &format!("  Kill {name}, and the others serve on:\n");
        text += &block(&[format!("kill -9 {}", first.id)]);
    }
    let end = "Ctrl-C stops all members. The data stays; starting again continues with it.";
    format!("{text}\n  {}\n", paint.dim(end))
}

/// How to start the members with these names.
pub(super) fn restart_text(names: &[String], has_quorum: bool) -> String {
    let state = match has_quorum {
        true => "The others serve on.",
        false => "The others have no quorum, so writes and linearizable reads fail.",
    };
    let command = block(&[format!("kill -USR1 {}", std::process::id())]);
    format!("  {state} To start {} again:\n{command}", names.join(", "))
}

fn block(commands: &[String]) -> String {
    format!("\n    {}\n", commands.join("\n    "))
}

/// `text` as one word of a shell.
fn word(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-".contains(letter);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

const ENVIRONMENT_FILE: &str = "env";
