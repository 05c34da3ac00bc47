//! The quoin server binary: flags, log lines, runtime, signals, exit status.
//!
//! Exit status: 0 for help, version and a member that was removed; 1 for a
//! configuration or start that failed and for a member that cannot go on; 2 for
//! flag syntax and panics; otherwise death by the signal that asked for it.

use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quoin_server::backend;
use quoin_server::base::error_chain::error_chain;
use quoin_server::bootstrap::{self, MemberEnd, Server, StartError};
use quoin_server::config::{self, LoadError, Loaded, Notice, ServerConfig};
use quoin_server::process::{self, Signals, TerminationSignal};
use quoin_server::proxy;
use quoin_server::telemetry::logs;
use quoin_server::telemetry::metrics::Metrics;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let environment: Vec<(String, String)> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    let code = match arguments.split_first() {
        Some((first, rest)) if first == quoin_server::local::COMMAND => {
            quoin_server::local::run(rest)
        }
        Some((first, rest)) if first == quoin_server::local::MEMBER_COMMAND => {
            match quoin_server::local::prepare_member(rest) {
                Ok(flags) => serve(&flags, &environment),
                Err(text) => {
                    print_error(&text);
                    ExitCode::FAILURE
                }
            }
        }
        Some((first, rest)) if first == proxy::GATEWAY_COMMAND => {
            proxy::gateway(rest, notify_socket(&environment))
        }
        Some((first, rest)) if first == proxy::GRPC_PROXY_COMMAND => proxy::grpc_proxy(rest),
        _ => serve(&arguments, &environment),
    };
    logs::flush();
    code
}

fn serve(arguments: &[String], environment: &[(String, String)]) -> ExitCode {
    let Loaded {
        config,
        mut notices,
    } = match config::load(arguments, environment) {
        Ok(loaded) => loaded,
        Err(error) => return refuse(error),
    };
    if let Err(error) = logs::init(&config.logs) {
        print_error(&format!("failed to open log outputs: {error}\n"));
        return ExitCode::FAILURE;
    }
    logs::exit_on_panic();
    log_command_line();
    apply_system_settings(&config, &mut notices);
    notices.iter().for_each(logs::write_notice);
    #[cfg(debug_assertions)]
    if let Err(error) = arm_failpoints(environment) {
        print_error(&error);
        return ExitCode::FAILURE;
    }
    match run(config, environment) {
        Ok(End::Signal(signal)) => signal.end_process(),
        Ok(End::Itself(MemberEnd::Removed)) => ExitCode::SUCCESS,
        Ok(End::Itself(MemberEnd::Failed(reason))) => {
            say_failed(&reason);
            ExitCode::FAILURE
        }
        Err(StartFailure { summary, error }) => {
            tracing::error!(severity = "fatal", error, "{summary}");
            ExitCode::FAILURE
        }
    }
}

/// Applies the settings that depend on the system, and names those that it does not allow.
fn apply_system_settings(config: &ServerConfig, notices: &mut Vec<Notice>) {
    if config.memory_mlock
        && let Err(reason) = process::lock_memory()
    {
        config::note_no_effect(notices, "memory-mlock", &reason);
    }
}

/// Arms what the environment names. Release builds do not have it.
#[cfg(debug_assertions)]
fn arm_failpoints(environment: &[(String, String)]) -> Result<(), String> {
    let mut named = environment
        .iter()
        .filter(|(name, _)| name == quoin_failpoint::VARIABLE);
    named.try_for_each(|(name, value)| {
        quoin_failpoint::arm_all(value).map_err(|error| format!("{name}: {error}\n"))
    })
}

/// How a server that had started ended.
enum End {
    Signal(TerminationSignal),
    /// By itself.
    Itself(MemberEnd),
}

/// The fatal log line of a start that failed.
struct StartFailure {
    /// The message: which step failed.
    summary: &'static str,
    /// The error with its causes.
    error: String,
}

/// Returns a function that turns an error into the failure of the step `summary`.
fn failed<E: std::error::Error>(summary: &'static str) -> impl FnOnce(E) -> StartFailure {
    move |error| StartFailure {
        summary,
        error: error_chain(&error),
    }
}

fn run(config: ServerConfig, environment: &[(String, String)]) -> Result<End, StartFailure> {
    process::raise_limit().map_err(failed("failed to raise the limit of open files"))?;
    if let Some(path) = config
        .encryption_key_file
        .as_ref()
        .filter(|_| config.adopt_etcd_data)
    {
        // Before etcd's directory is moved aside.
        quoin_server::encryption::KeyFile::read(path)
            .map_err(failed("failed to set up encryption"))?;
    }
    quoin_base::volume::check_access(&config).map_err(failed("failed to open data directory"))?;
    let _anchors = quoin_base::volume::anchor(&config);
    quoin_server::offline::adopt_etcd_data(&config)
        .map_err(failed("failed to adopt etcd's data"))?;
    process::announce(&config).map_err(failed("failed to list data directory"))?;
    process::refuse_etcd_data(&config).map_err(failed("failed to open data directory"))?;
    let metrics =
        Metrics::new(config.metrics_extensive).map_err(failed("failed to register metrics"))?;
    metrics.server.set_feature_gates(&config.feature_gates);
    let mut builder = match config.rpc_threads_count {
        0 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = builder
        .worker_threads(config.rpc_threads_count.max(1))
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_name("quoin-rpc")
        .enable_all()
        .build()
        .map_err(failed("failed to start threads"))?;
    let end = runtime.block_on(supervise(
        Arc::new(config),
        Arc::new(metrics),
        notify_socket(environment),
    ));
    // Tasks left are of connections already cut off.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    end
}

async fn supervise(
    config: Arc<ServerConfig>,
    metrics: Arc<Metrics>,
    notify_socket: &str,
) -> Result<End, StartFailure> {
    let mut signals = Signals::listen().map_err(failed("failed to handle signals"))?;
    let patience = config.request_timeout();
    let is_managed = config.extended().manages_membership;
    // Nothing is promised before the start is complete.
    let ends_at_once = Arc::new(AtomicBool::new(true));
    process::end_at_once_while(&ends_at_once).map_err(failed("failed to handle signals"))?;
    let state_directory = config.member_directory().join("backend");
    let mut server = match bootstrap::start(Arc::clone(&config), metrics).await {
        Ok(server) => server,
        Err(StartError::Removed) if is_managed => {
            return retire(&config, false, &mut signals).await;
        }
        Err(StartError::Removed) => {
            say_removed();
            return Ok(End::Itself(MemberEnd::Removed));
        }
        Err(error @ StartError::Backend(backend::Error::Engine { .. })) => {
            // An engine's errors carry no path.
            return Err(StartFailure {
                summary: error.summary(),
                error: format!("{}: {}", state_directory.display(), error_chain(&error)),
            });
        }
        Err(error) => return Err(failed(error.summary())(error)),
    };
    // The start may have created the directories. These outlast the server, for `retire`.
    let _anchors = quoin_base::volume::anchor(&config);
    ends_at_once.store(false, Ordering::SeqCst);
    let mut was_ready = false;
    let end = tokio::select! {
        signal = signals.next() => End::Signal(signal),
        end = server.stopped() => End::Itself(end),
        error = serve_until_failure(&mut server, notify_socket, &mut was_ready) => {
            End::Itself(MemberEnd::Failed(error))
        }
    };
    if is_managed && matches!(end, End::Itself(MemberEnd::Removed)) {
        // A scale-down signals the member about now; the signal waits until the data is set aside.
        let overseen = Signals::listen().and_then(|own| oversee_shutdown(own, &end, 1));
        if let Err(error) = overseen {
            tracing::warn!(%error, "no signal can end this member until its data is set aside");
        }
        server.shutdown(FAILED_PATIENCE).await;
        return retire(&config, was_ready, &mut signals).await;
    }
    let patience = match &end {
        End::Signal(_) | End::Itself(MemberEnd::Removed) => patience,
        // What needs the log will not be answered any more.
        End::Itself(MemberEnd::Failed(_)) => FAILED_PATIENCE,
    };
    match &end {
        End::Signal(signal) => {
            tracing::info!(signal = signal.as_str(), "received signal; shutting down");
        }
        End::Itself(MemberEnd::Removed) => {
            say_removed();
        }
        End::Itself(MemberEnd::Failed(_)) => {}
    }
    tracing::info!("closing etcd server");
    if let Err(error) = oversee_shutdown(signals, &end, 0) {
        tracing::warn!(%error, "this shutdown has no time limit; a signal ends it at once");
        ends_at_once.store(true, Ordering::SeqCst);
    }
    server.shutdown(patience).await;
    tracing::info!("closed etcd server");
    Ok(end)
}

/// Ends the process at the signal that follows `expected_count` others, or once the shutdown of a
/// failed member is overdue: no supervisor restarts a member that stays. The log makes both safe.
///
/// This needs a thread of its own, because an engine syncs its files on the thread that drops it.
fn oversee_shutdown(mut signals: Signals, end: &End, expected_count: usize) -> std::io::Result<()> {
    let failure = match end {
        End::Itself(MemberEnd::Failed(reason)) => Some(reason.clone()),
        _ => None,
    };
    let oversee = async move {
        for _ in 0..expected_count {
            signals.next().await;
        }
        tokio::select! {
            signal = signals.next() => {
                let text = "received another signal; stopping at once";
                tracing::warn!(signal = signal.as_str(), "{text}");
                signal.end_process()
            }
            () = tokio::time::sleep(FAILED_SHUTDOWN_MAX), if failure.is_some() => {
                say_failed(failure.as_deref().unwrap_or_default());
                logs::flush();
                std::process::exit(1)
            }
        }
    };
    let thread = std::thread::Builder::new().name("quoin-shutdown".to_owned());
    let (built, outcome) = std::sync::mpsc::sync_channel(1);
    // A runtime must not be dropped inside another one, as it would be if the thread did not start.
    thread.spawn(move || {
        match tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
        {
            Ok(runtime) => {
                let _ = built.send(Ok(()));
                runtime.block_on(oversee)
            }
            Err(error) => built.send(Err(error)),
        }
    })?;
    outcome.recv().map_err(std::io::Error::other)?
}

fn say_failed(reason: &str) {
    tracing::error!(
        severity = "fatal",
        error = reason,
        "the member cannot go on"
    );
}

/// Retires a managed member that its cluster has removed, and waits for a signal. One that was
/// started after its removal is wanted again, so it exits for its supervisor to restart it.
async fn retire(
    config: &ServerConfig,
    was_ready: bool,
    signals: &mut Signals,
) -> Result<End, StartFailure> {
    let _probes = bootstrap::retire(config).map_err(|error| failed(error.summary())(error))?;
    Ok(match was_ready {
        true => End::Signal(signals.next().await),
        false => End::Itself(MemberEnd::Failed(
            "it was removed; the next start joins anew".into(),
        )),
    })
}

/// Says that the cluster has removed this member, and what is left to do.
/// Source: etcd 3.7.
fn say_removed() {
    let error = "the member has been permanently removed from the cluster";
    tracing::warn!(error, "server error");
    // Tools match etcd's message, so the safe way to follow it goes in a field.
    let advice = "move it aside, and keep it until the cluster is known to have all its data";
    tracing::warn!(advice, "data-dir used by this member must be removed");
}

/// Becomes ready, says so, and stays; resolves with what made that fail.
async fn serve_until_failure(
    server: &mut Server,
    notify_socket: &str,
    was_ready: &mut bool,
) -> String {
    match server.ready().await {
        Ok(()) => {
            tracing::info!("ready to serve client requests");
            *was_ready = true;
            process::notify_ready(notify_socket);
        }
        // The caller learns the reason from `Server::stopped`.
        Err(StartError::Stopped) => {}
        Err(error) => return error_chain(&error),
    }
    std::future::pending().await
}

fn refuse(error: LoadError) -> ExitCode {
    match error {
        LoadError::HelpWanted => {
            print_error(config::usage_text());
            print(&config::help_text());
            ExitCode::SUCCESS
        }
        LoadError::VersionWanted => {
            print(&config::version_text());
            ExitCode::SUCCESS
        }
        LoadError::Syntax(text) => {
            print_error(&format!("{text}\n{}", config::usage_text()));
            ExitCode::from(2)
        }
        LoadError::Refused { error, notices } => {
            log_before_refusal(&notices);
            tracing::warn!(error, "failed to verify flags");
            if error == config::ADVERTISE_CLIENT_URLS_UNSET {
                tracing::warn!(error, "advertise client URLs are not set");
            }
            ExitCode::FAILURE
        }
        LoadError::Fatal { notice, notices } => {
            log_before_refusal(&notices);
            logs::write_fatal(&notice);
            ExitCode::FAILURE
        }
    }
}

fn log_before_refusal(notices: &[Notice]) {
    // Nothing was installed before, so this cannot fail.
    let _ = logs::init_default();
    log_command_line();
    notices.iter().for_each(logs::write_notice);
}

fn log_command_line() {
    let command_line = config::shown_arguments(&std::env::args().collect::<Vec<_>>());
    tracing::info!(args = ?logs::json(&command_line), "Running: ");
}

/// Where systemd expects to hear that the process is ready; empty without systemd.
fn notify_socket(environment: &[(String, String)]) -> &str {
    let found = environment.iter().find(|(name, _)| name == "NOTIFY_SOCKET");
    found.map_or("", |(_, value)| value)
}

fn print(text: &str) {
    // A reader that went away is not our error.
    let _ = std::io::stdout().write_all(text.as_bytes());
}

fn print_error(text: &str) {
    let _ = std::io::stderr().write_all(text.as_bytes());
}

/// Time for reads in flight when the member cannot go on.
const FAILED_PATIENCE: std::time::Duration = std::time::Duration::from_secs(1);
/// Threads for calls that block. Raft's are among them (snapshots, the log's files,
/// names of peers), and must not queue behind those of clients, which are bounded
/// where they begin.
const BLOCKING_THREADS_MAX: usize = 512;
/// An exit in the middle of the last checkpoint loses nothing, because the log has everything.
const FAILED_SHUTDOWN_MAX: std::time::Duration = std::time::Duration::from_secs(10);
