//! Stops a command together with the processes that it has started.
//!
//! A process group of its own would take the command off the terminal, and out of reach of Ctrl-C.
//! So its descendants are read from `/proc`. Other systems than Linux stop the command alone.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::fs;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, waitpid};
use tokio::process::Child;
use tokio::time::{Instant, sleep, timeout};

use crate::badge::Badge;
use crate::processes::{self, Process};

/// Between SIGTERM and SIGKILL. It is short, because another holder may be running already.
const GRACE: Duration = Duration::from_secs(2);
const REAP_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const IDLE_LOOKS_COUNT: usize = 10;

/// The first argument with which [`WATCHDOG`] has this program run [`stop_orphans`].
pub(crate) const STOP_ORPHANS: &str = "--stop-orphans";

/// Reads lines with the command's id and `ID:START` of the rest. If the last is not `ended`, this
/// process was killed. A shell waits for that, because `pkill quoinctl` spares it. It holds the
/// program open as its output, because an upgrade may replace the file.
const WATCHDOG: &str = r#"
trap '' TERM INT HUP QUIT
while read line; do ids=$line; done
[ "$ids" = ended ] || /proc/self/fd/1 "$@" $ids || kill $ids
"#;

/// Tells the command's processes from the other children of this process.
pub(crate) struct Family {
    /// The children from before the command, such as the `tee` of a shell that has run `exec`.
    strangers: Vec<Pid>,
    /// Set if others may leave orphans too. Only an orphan that has it is the command's.
    badge: Option<Badge>,
    /// The command's processes at the last look. `su` resets the badge.
    known: Vec<Process>,
    /// Runs [`WATCHDOG`], if there is a shell.
    watchdog: Option<std::process::Child>,
    /// The watchdog's last line. Its shell reads a byte at a time, so no line is repeated.
    told: String,
}

impl Family {
    /// Starts `command`.
    pub(crate) fn spawn(command: Command) -> std::io::Result<(Self, Child)> {
        // The children of a shell that has ended would otherwise pass to init, and out of sight.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::set_child_subreaper(Some(getpid()));
        // A container's first process also inherits the orphans of `kubectl exec`.
        let has_other_orphans = children().next().is_some() || getpid().is_init();
        let (badge, mut shell) = (Badge::new(), Command::new("/bin/sh"));
        // In a group of its own, the terminal's signals do not reach it.
        shell
            .args(["-c", WATCHDOG, "sh", STOP_ORPHANS, &badge.to_string()])
            .env_clear()
            .process_group(0)
            .stdin(Stdio::piped());
        let mut family = Self {
            badge: None,
            known: Vec::new(),
            told: String::new(),
            watchdog: shell
                .stdout(
                    fs::File::open("/proc/self/exe").map_or_else(|_| Stdio::null(), Stdio::from),
                )
                .stderr(Stdio::null())
                .spawn()
                .ok(),
            strangers: children().collect(),
        };
        let (child, is_badged) = badge.bequeath(|| tokio::process::Command::from(command).spawn());
        family.badge = (has_other_orphans && is_badged).then_some(badge);
        Ok((family, child?))
    }

    /// Waits for the command, and meanwhile keeps track of its processes.
    pub(crate) async fn wait(&mut self, child: &mut Child) -> std::io::Result<ExitStatus> {
        loop {
            self.look(child);
            if let Ok(status) = timeout(REAP_INTERVAL, child.wait()).await {
                self.look(child);
                return status;
            }
        }
    }

    /// Waits for the processes that the command has left behind.
    pub(crate) async fn wait_for_all(&mut self, child: &Child) {
        while !self.look(child).is_empty() {
            sleep(5 * POLL_INTERVAL).await;
        }
    }

    /// Finds the command's running processes, tells the watchdog, and reaps inherited orphans.
    fn look(&mut self, child: &Child) -> Vec<Pid> {
        let (command, own, all) = (id(child), getpid(), processes::list());
        let is_ended_orphan =
            |it: &&Process| it.has_ended && it.parent == own && Some(it.pid) != command;
        for orphan in all.iter().filter(is_ended_orphan) {
            let _ = waitpid(Some(orphan.pid), WaitOptions::NOHANG);
        }
        let is_root = |it: &Process| {
            let is_orphan = it.parent == own && !self.strangers.contains(&it.pid);
            Some(it.pid) == command
                || is_orphan && self.badge.iter().all(|badge| badge.is_on(it.pid))
        };
        self.known = family_of(all, &self.known, is_root);
        // Without a `/proc`, the command is all that is known.
        let others = self.known.iter().filter(|it| Some(it.pid) != command);
        let names = others
            .clone()
            .map(|it| format!("{}:{}", it.pid.as_raw_pid(), it.started));
        let names = command
            .map(|it| it.as_raw_pid().to_string())
            .into_iter()
            .chain(names);
        let line = Vec::from_iter(names).join(" ");
        if line != self.told {
            self.tell_watchdog(&line);
            self.told = line;
        }
        command.into_iter().chain(others.map(|it| it.pid)).collect()
    }

    fn tell_watchdog(&self, line: &str) {
        if let Some(mut pipe) = self.watchdog.as_ref().and_then(|it| it.stdin.as_ref()) {
            // The command goes on without a watchdog that was killed.
            let _ = pipe.write_all(format!("{line}\n").as_bytes());
        }
    }

    /// Returns whether all have ended. One of another user may not take the signals.
    pub(crate) async fn stop(&mut self, child: &mut Child) -> bool {
        let (began, mut signal) = (Instant::now(), Some(Signal::TERM));
        while began.elapsed() < GRACE * 2 {
            let _ = child.try_wait();
            let running = self.look(child);
            if running.is_empty() {
                return true;
            }
            send(signal, &running);
            sleep(POLL_INTERVAL).await;
            signal = (began.elapsed() >= GRACE).then_some(Signal::KILL);
        }
        false
    }
}

impl Drop for Family {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.tell_watchdog("ended");
        }
        // This closes its pipe, so it ends at once. A container's first process may reap nothing.
        let _ = self.watchdog.as_mut().map(std::process::Child::wait);
    }
}

/// Stops the processes of a command whose holder was killed. The arguments are its badge and the
/// processes that the holder knew. The badge finds the newer ones. `None` without a `/proc`.
pub(crate) fn stop_orphans(mut arguments: impl Iterator<Item = OsString>) -> Option<()> {
    let badge = Badge::parse(arguments.next()?.to_str()?)?;
    let mut names = HashSet::<_>::from_iter(arguments.filter_map(|it| it.into_string().ok()));
    let (began, mut signal, mut family) = (Instant::now(), Some(Signal::TERM), Vec::new());
    let mut idle_count = 0;
    processes::ids().next()?;
    while began.elapsed() < GRACE * 2 {
        family = family_of(processes::list(), &family, |it| {
            let id = it.pid.as_raw_pid();
            names.contains(&format!("{id}:{}", it.started))
                || names.contains(&id.to_string())
                || badge.is_on(it.pid)
        });
        // The command's id may be reused from now on.
        names.clear();
        // A process may pass its work to a child and be reaped before its badge is read.
        idle_count = if family.is_empty() { idle_count + 1 } else { 0 };
        if idle_count == IDLE_LOOKS_COUNT {
            break;
        }
        send(signal, &Vec::from_iter(family.iter().map(|it| it.pid)));
        std::thread::sleep(POLL_INTERVAL);
        signal = (began.elapsed() >= GRACE).then_some(Signal::KILL);
    }
    Some(())
}

/// The running processes that are `known` or roots, and their descendants. Older ones come first,
/// so that a signalled shell does not go on to its next command.
fn family_of(
    all: Vec<Process>,
    known: &[Process],
    is_root: impl Fn(&Process) -> bool,
) -> Vec<Process> {
    let known = HashSet::<_>::from_iter(known.iter().map(|it| (it.pid, it.started)));
    let (mut found, mut by_parent) = (Vec::new(), HashMap::<Pid, Vec<Process>>::new());
    for process in all.into_iter().filter(|it| !it.has_ended) {
        match known.contains(&(process.pid, process.started)) || is_root(&process) {
            true => found.push(process),
            false => by_parent.entry(process.parent).or_default().push(process),
        }
    }
    let mut at = 0;
    while let Some(&Process { pid, .. }) = found.get(at) {
        found.extend(by_parent.remove(&pid).unwrap_or_default());
        at += 1;
    }
    found.sort_by_key(|it| it.started);
    found
}

fn send(signal: Option<Signal>, pids: &[Pid]) {
    let Some(signal) = signal else { return };
    for pid in pids {
        // The caller's next look finds a process that has not taken the signal.
        let _ = kill_process(*pid, signal);
    }
}

/// `None` once the child was reaped.
fn id(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

fn children() -> impl Iterator<Item = Pid> {
    let all = processes::list().into_iter();
    all.filter_map(|it| (it.parent == getpid()).then_some(it.pid))
}
