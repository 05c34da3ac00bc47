//! Runs clients of other languages, and etcdctl, against a cluster of three, and
//! carries a store from etcd to Quoin and back. Runs kubeadm's control plane, Patroni and
//! etcd's gRPC proxy on top of the server, and lets Prometheus evaluate its alerts and dashboard.
//!
//! Prints a table and exits non-zero where something failed. Needs the tools
//! of the languages and their registries; see docs/testing.md.
#![expect(clippy::print_stdout, reason = "a command prints its results")]

use std::{
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    time::Instant,
};

use clap::{Parser, ValueEnum};
use quoin_interop::etcd_files::releases::{RELEASES, Releases};
use quoin_interop::{
    care, ctl, etcd_files, grpc_proxy, kubeadm, languages::Language, live_move, objects, patroni,
    prometheus, s3,
};
use quoin_tests::{
    Error, Result,
    cluster::{Cluster, Options},
};

/// Runs clients of other languages against a cluster of three.
#[derive(Debug, Parser)]
struct Arguments {
    /// The server that is tested.
    #[arg(long, value_enum, default_value = "quoin")]
    target: Target,
    /// The reference server's binary.
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// The reference client's binary.
    #[arg(long, default_value = "etcdctl")]
    etcdctl: PathBuf,
    /// The reference server's tool for files.
    #[arg(long, default_value = "etcdutl")]
    etcdutl: PathBuf,
    /// A folder with etcd, etcdctl and etcdutl of one release, for `etcd-releases` and
    /// `live-move`. Give it once for each of 3.4 to 3.7 that is not in PATH.
    #[arg(long)]
    etcd_release: Vec<PathBuf>,
    /// Limits `etcd-releases`, `live-move` and `move-accidents` to this release. May be repeated.
    #[arg(long, value_parser = RELEASES, default_values = RELEASES)]
    only_release: Vec<String>,
    /// Prints the names of all cases.
    #[arg(long, exclusive = true)]
    list: bool,
    /// Runs the kubeadm case on this server, inside the namespace that the case has created.
    #[arg(long = kubeadm::INSIDE_FLAG, hide = true)]
    kubeadm_inside: Option<PathBuf>,
    /// With that flag: moves the data of `--etcd` to the server and back instead.
    #[arg(long = kubeadm::MOVE_FLAG, hide = true)]
    kubeadm_move: bool,
    /// With that flag: does so while the API server runs.
    #[arg(long = live_move::kubernetes::CASE, hide = true)]
    kubeadm_live: bool,
    /// With that flag: compares decoded objects with kubectl's.
    #[arg(long = objects::case::CASE, hide = true)]
    kube_objects: bool,
    #[command(flatten)]
    sizes: s3::recovery::Sizes,
    /// Only these cases.
    #[arg(value_parser = case_names())]
    only: Vec<String>,
}

/// The cases that run etcd or etcdctl, whatever the target is.
const NEED_REFERENCE: [&str; 9] = [
    "etcdctl",
    "care",
    "dashboard",
    "etcd-files",
    "grpc-proxy",
    "kubeadm-move",
    "kubeadm-live",
    "patroni-live",
    "patroni-tls",
];

fn case_names() -> Vec<&'static str> {
    let languages = Language::ALL.map(Language::name);
    [
        &languages[..],
        &NEED_REFERENCE,
        &[
            "etcd-releases",
            "live-move",
            "move-accidents",
            "patroni",
            "kubeadm",
            objects::case::CASE,
            objects::fixtures::CASE,
            "prometheus",
            "s3",
            "s3-recovery",
        ],
    ]
    .concat()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Target {
    Quoin,
    Etcd,
}

/// One row of the table.
struct Row {
    name: &'static str,
    seconds: f32,
    problem: Option<String>,
}

impl Row {
    /// Runs a case and times it.
    async fn of(name: &'static str, case: impl Future<Output = Result<()>>) -> Self {
        let started = Instant::now();
        let problem = case.await.err().map(|error| error.to_string());
        Self {
            name,
            seconds: started.elapsed().as_secs_f32(),
            problem,
        }
    }
}

/// Commands whose output is compared with what the reference server makes of them.
#[derive(Clone, Copy, Debug)]
enum Session {
    /// Keys, leases, watches.
    Ctl,
    /// Members, leadership, hashes, space, alarms.
    Care,
}

impl Session {
    fn name(self) -> &'static str {
        match self {
            Self::Ctl => "etcdctl",
            Self::Care => "care",
        }
    }

    async fn row(self, etcdctl: &Path, reference: &Options, target: &Options) -> Result<Row> {
        let started = Instant::now();
        let flags = match self {
            Self::Ctl => Vec::new(),
            Self::Care => care::flags(),
        };
        let expected = Cluster::start(reference.clone().flags(&flags)).await?;
        let found = Cluster::start(target.clone().flags(&flags)).await?;
        let (expected, found) = (expected.urls(), found.urls());
        let (compared, count) = match self {
            Self::Ctl => (
                ctl::compare(etcdctl, &expected, &found).await,
                ctl::commands_count(),
            ),
            Self::Care => (
                care::compare(etcdctl, &expected, &found).await,
                care::commands_count(),
            ),
        };
        let problem = match compared {
            Ok(differences) if differences.is_empty() => None,
            Ok(differences) => Some(format!(
                "{} of {count} commands differ\n{}",
                differences.len(),
                differences.join("\n"),
            )),
            Err(error) => Some(error.to_string()),
        };
        Ok(Row {
            name: self.name(),
            seconds: started.elapsed().as_secs_f32(),
            problem,
        })
    }
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    if arguments.list {
        case_names().into_iter().for_each(tell);
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(server) = &arguments.kubeadm_inside {
        let run = run_inside(&arguments, server).await;
        let failed = run.inspect_err(|error| tell(&error.to_string())).is_err();
        return Ok(ExitCode::from(u8::from(failed)));
    }
    let wanted =
        |name: &str| arguments.only.is_empty() || arguments.only.iter().any(|one| one == name);
    let reference = Options::new(3).binary(Some(arguments.etcd.clone()));
    let target = match arguments.target {
        Target::Quoin => Options::new(3),
        Target::Etcd => reference.clone(),
    };
    let (etcd, etcdctl) = (&arguments.etcd, &arguments.etcdctl);
    let needs_reference = NEED_REFERENCE.into_iter().any(wanted);
    for binary in [etcd, etcdctl].into_iter().filter(|_| needs_reference) {
        let known = Command::new(binary).arg("--help").output();
        known.map_err(Error::io(format!(
            "{} cannot be run; put etcd and etcdctl 3.7 into PATH, or name them with --etcd and --etcdctl",
            binary.display()
        )))?;
    }
    let mut rows = Vec::new();
    for session in [Session::Ctl, Session::Care] {
        if wanted(session.name()) {
            rows.push(session.row(&arguments.etcdctl, &reference, &target).await?);
        }
    }
    rows.extend(moves(&arguments, wanted).await);
    if wanted("grpc-proxy") {
        rows.push(Row::of("grpc-proxy", grpc_proxy::run(etcd, target.clone())).await);
    }
    if wanted("kubeadm") {
        rows.push(Row::of("kubeadm", kubeadm::run(target.binary.clone(), &tell)).await);
    }
    if wanted(objects::case::CASE) && arguments.target == Target::Quoin {
        rows.push(Row::of(objects::case::CASE, objects::case::run(&tell)).await);
    }
    if wanted(objects::fixtures::CASE) {
        rows.push(
            Row::of(objects::fixtures::CASE, async {
                objects::fixtures::run(&tell)
            })
            .await,
        );
    }
    if wanted("prometheus") {
        rows.push(Row::of("prometheus", prometheus::run(target.clone(), &tell)).await);
    }
    if wanted("dashboard") && arguments.target == Target::Quoin {
        rows.push(Row::of("dashboard", prometheus::dashboard::run(etcd, &tell)).await);
    }
    if wanted("s3") && arguments.target == Target::Quoin {
        rows.push(Row::of("s3", s3::run(&tell)).await);
    }
    if wanted("s3-recovery") && arguments.target == Target::Quoin {
        rows.push(Row::of("s3-recovery", s3::recovery::run(arguments.sizes, &tell)).await);
    }
    for (name, secured_by) in [("patroni", None), ("patroni-tls", Some(etcdctl.as_path()))] {
        if wanted(name) {
            rows.push(Row::of(name, patroni::run(target.clone(), secured_by, &tell)).await);
        }
    }
    let languages = Language::ALL
        .into_iter()
        .filter(|language| wanted(language.name()));
    let languages: Vec<_> = languages.collect();
    if !languages.is_empty() {
        let cluster = Cluster::start(target).await?;
        for language in languages {
            rows.push(run(language, &cluster).await);
        }
    }
    Ok(report(&rows))
}

/// The part of a Kubernetes case that runs in its own network namespace.
async fn run_inside(arguments: &Arguments, server: &Path) -> Result<()> {
    if arguments.kubeadm_live {
        live_move::kubernetes::run_inside(server, &arguments.etcd, &tell).await
    } else if arguments.kubeadm_move {
        kubeadm::move_inside(server, &arguments.etcd, &arguments.etcdutl, &tell).await
    } else if arguments.kube_objects {
        objects::case::run_inside(server, &tell).await
    } else {
        kubeadm::run_inside(server, &tell).await
    }
}

/// The cases that carry data between etcd and Quoin, whatever the target is.
async fn moves(arguments: &Arguments, wanted: impl Fn(&str) -> bool) -> Vec<Row> {
    let (etcd, etcdctl) = (&arguments.etcd, &arguments.etcdctl);
    let releases = Releases {
        minors: &arguments.only_release,
        folders: &arguments.etcd_release,
    };
    let mut rows = Vec::new();
    if wanted("etcd-files") {
        let mut tell = tell;
        let case = etcd_files::run(etcd, etcdctl, &arguments.etcdutl, &mut tell);
        rows.push(Row::of("etcd-files", case).await);
    }
    if wanted("etcd-releases") {
        let case = etcd_files::releases::run(releases, &tell);
        rows.push(Row::of("etcd-releases", case).await);
    }
    if wanted("kubeadm-move") {
        let case = kubeadm::run_move(etcd, &arguments.etcdutl, &tell);
        rows.push(Row::of("kubeadm-move", case).await);
    }
    if wanted("live-move") {
        let case = live_move::releases::run(releases, &tell);
        rows.push(Row::of("live-move", case).await);
    }
    if wanted("move-accidents") {
        let case = live_move::accidents::run(releases, &tell);
        rows.push(Row::of("move-accidents", case).await);
    }
    if wanted("kubeadm-live") {
        rows.push(Row::of("kubeadm-live", live_move::kubernetes::run(etcd, &tell)).await);
    }
    if wanted("patroni-live") {
        let case = live_move::postgres::run(etcd, etcdctl, &tell);
        rows.push(Row::of("patroni-live", case).await);
    }
    rows
}

fn tell(line: &str) {
    println!("{line}");
}

async fn run(language: Language, cluster: &Cluster) -> Row {
    let mut started = Instant::now();
    let problem = match language.set_up() {
        Err(error) => Some(error.to_string()),
        Ok(()) => {
            started = Instant::now();
            language
                .check(&cluster.urls())
                .await
                .err()
                .map(|error| error.to_string())
        }
    };
    Row {
        name: language.name(),
        seconds: started.elapsed().as_secs_f32(),
        problem,
    }
}

fn report(rows: &[Row]) -> ExitCode {
    for row in rows {
        if let Some(problem) = &row.problem {
            println!("{}: {problem}\n", row.name);
        }
    }
    println!("{:<14} {:<8} {:>8}", "case", "result", "seconds");
    for row in rows {
        let result = if row.problem.is_some() {
            "FAILED"
        } else {
            "ok"
        };
        println!("{:<14} {result:<8} {:>8.1}", row.name, row.seconds);
    }
    ExitCode::from(u8::from(rows.iter().any(|row| row.problem.is_some())))
}
