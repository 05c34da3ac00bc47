//! recover: the worst day. Works on data directories, asks no server.

use std::path::{Path, PathBuf};

use quoin_base::config::Url;
use quoin_base::error_chain::error_chain;
use quoin_offline::{Founder, OfflineError, Plan, Recovery, Source};

use crate::connect;
use crate::failure::{Failure, STATUS_ERROR};
use crate::files::{aside, part, reporter};
use crate::flags::Flags;
use crate::output::Printer;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let (plan, apply) = (flags.switch("plan")?, flags.switch("apply")?);
    let key = crate::files::key(flags)?;
    let source = |text: &String| Source {
        key: key.clone(),
        ..Source::parse(text)
    };
    let sources: Vec<Source> = flags.texts().iter().map(source).collect();
    if plan == apply || sources.is_empty() {
        let text = "recover expects --plan or --apply, and the data directories that survived";
        return Err(Failure::arguments(text));
    }
    for path in sources
        .iter()
        .flat_map(|it| quoin_offline::set_aside_in(&it.data_directory))
    {
        let path = path.display();
        crate::complain(&format!(
            "Note: {path} holds data that was set aside. It is read if you name it, or if its \
             directory has no other member."
        ));
    }
    let printer = connect::printer(flags)?;
    let work = work_directory(flags, apply);
    if plan {
        return aside(move || show(&sources, &work, printer)).await;
    }
    let target = Target::read(flags)?;
    aside(move || recover(&sources, &work, &target)).await
}

fn show(sources: &[Source], work: &Path, printer: Printer) -> Result<(), Failure> {
    let plan = Plan::make(sources, work, &mut reporter()).map_err(failure)?;
    warn_of_other_copies(&plan);
    printer.print_plan(&plan)
}

fn warn_of_other_copies(plan: &Plan) {
    if plan.has_had_archive() && plan.distrusts_archive() {
        crate::complain(
            "Warning: the members' states differed, so this cluster's archive may have wrong data. \
             The recovered cluster marks that timeline as distrusted when it first uploads there.",
        );
    } else if plan.has_had_archive() && !plan.verdict().is_complete() {
        crate::complain(
            "Warning: this cluster has had an archive. If `quoinctl archive list URL` shows a later \
             revision than the plan, restore that instead.",
        );
    }
    if plan.has_rollback_window() && !plan.verdict().is_complete() {
        crate::complain(
            "Warning: this state is from the rollback window of a migration. If `quoinctl move \
             back` has run since, etcd has the data, and a recovered member would fence it. \
             Start one only if the clients have not returned to etcd.",
        );
    }
    if plan.has_had_standby() {
        crate::complain(
            "Warning: this cluster has had a standby, which may have later writes or be promoted. \
             Run `quoinctl move status` there before you start a recovered member.",
        );
    }
}

fn recover(sources: &[Source], work: &Path, target: &Target) -> Result<(), Failure> {
    // Before anything is read: the flags alone may be wrong.
    target.founder(None, "auto").map_err(failure)?;
    let mut told = reporter();
    let mut plan = Plan::make(sources, work, &mut told).map_err(failure)?;
    warn_of_other_copies(&plan);
    if let Some(amount) = target.bump {
        plan = plan.with_revision_bump(amount);
    }
    for damage in plan.chosen().iter().flat_map(|report| &report.damage) {
        crate::complain(&format!("damaged: {damage}"));
    }
    let chosen = plan.chosen().map(|report| &report.directory);
    for other in plan.reports().filter(|it| Some(&it.directory) != chosen) {
        for damage in &other.damage {
            let directory = other.directory.display();
            crate::complain(&format!(
                "Note: the state in {directory} is not used, and may be newer: {damage}"
            ));
        }
    }
    let engine = plan.chosen().map_or("", |report| report.engine.as_str());
    let engine = if engine.is_empty() { "auto" } else { engine }.to_owned();
    let founder = target
        .founder(plan.default_token(), &engine)
        .map_err(failure)?;
    let mut verdict = plan.summary();
    if let amount @ 1.. = plan.revision_bump() {
        verdict += &format!(
            "\nThe revision was bumped by {amount} and the history compacted, so watchers must \
             list again: restart clients that keep what they read without a watch"
        );
    } else if !plan.verdict().is_complete() {
        verdict.push_str(REVISIONS_AGAIN);
    }
    let recovery = plan.apply(founder, target.accept_missing_writes, &mut told);
    let recovery = recovery.map_err(failure)?;
    crate::output::write(target.report(&recovery, &verdict).as_bytes())
}

/// Copies of states are opened beside the new directory, or in the system's place.
fn work_directory(flags: Flags<'_>, apply: bool) -> PathBuf {
    let beside = part::folder(Path::new(flags.text("data-dir")));
    match flags.text("work-dir") {
        "" if apply && beside.is_dir() => beside.to_owned(),
        "" => std::env::temp_dir(),
        given => given.into(),
    }
}

/// What is to be made.
struct Target {
    /// Flags of the server that describe it, without token and engine.
    flags: Vec<String>,
    data_directory: String,
    peer_urls: String,
    is_alone: bool,
    token: String,
    engine: String,
    accept_missing_writes: bool,
    bump: Option<u64>,
}

impl Target {
    fn read(flags: Flags<'_>) -> Result<Self, Failure> {
        let data_directory = flags.text("data-dir").to_owned();
        if data_directory.is_empty() {
            let text = "recover --apply expects --data-dir, a directory to make";
            return Err(Failure::arguments(text));
        }
        let mut server = Vec::new();
        for name in [
            "data-dir",
            "wal-dir",
            "name",
            "initial-advertise-peer-urls",
            "encryption-key-file",
        ] {
            let value = flags.text(name);
            if !value.is_empty() {
                server.push(format!("--{name}={value}"));
            }
        }
        let (name, peer_urls) = (
            flags.text("name"),
            flags.text("initial-advertise-peer-urls"),
        );
        let alone = peer_urls.split(',').map(|url| format!("{name}={url}"));
        let (given, alone) = (
            flags.text("initial-cluster"),
            alone.collect::<Vec<_>>().join(","),
        );
        let cluster = if given.is_empty() { &alone } else { given };
        server.push(format!("--initial-cluster={cluster}"));
        Ok(Self {
            flags: server,
            data_directory,
            peer_urls: peer_urls.to_owned(),
            is_alone: cluster == alone,
            token: flags.text("initial-cluster-token").to_owned(),
            engine: flags.text("backend-engine").to_owned(),
            accept_missing_writes: flags.switch("accept-missing-writes")?,
            bump: crate::files::bump::asked(flags)?,
        })
    }

    fn founder(&self, token: Option<String>, engine: &str) -> Result<Founder, OfflineError> {
        let mut flags = self.flags.clone();
        let token = match (self.token.as_str(), token) {
            ("", token) => token,
            (given, _) => Some(given.to_owned()),
        };
        flags.extend(token.map(|token| format!("--initial-cluster-token={token}")));
        flags.push(format!("--backend-engine={}", self.engine(engine)));
        Founder::from_flags(&flags)
    }

    fn engine<'a>(&'a self, of_source: &'a str) -> &'a str {
        if self.engine.is_empty() {
            of_source
        } else {
            &self.engine
        }
    }

    /// What was made, and what to do now.
    fn report(&self, recovery: &Recovery, verdict: &str) -> String {
        let made = if recovery.was_there {
            "was made by an earlier run"
        } else {
            "made"
        };
        let mut text = format!(
            "{} {made}: member {:x} of new cluster {:x}, {} keys at revision {}, from {}\n{verdict}\n",
            self.data_directory,
            recovery.member_id,
            recovery.cluster_id,
            recovery.keys_count,
            recovery.revision,
            recovery.source.directory.display(),
        );
        let mut start = self.flags.clone();
        start.retain(|flag| !flag.starts_with("--initial-cluster="));
        start.push(format!("--listen-peer-urls={}", bindable(&self.peer_urls)));
        text += &format!(
            "\nStart it, with the flags for clients that it had:\n  quoin {}\n",
            start.join(" ")
        );
        if self.is_alone {
            text += "\nThen add the others, one at a time, each on an empty data directory:\n  \
                     quoinctl member add NAME --peer-urls=URL\n  \
                     quoin --name=NAME --initial-cluster-state=existing \
                     --initial-cluster=... (as `member add` prints it)\n";
        } else {
            text += "\nMake the other members of --initial-cluster from the same directories, each \
                     with its own\n--name, --data-dir and --initial-advertise-peer-urls.\n";
        }
        text + "Keep the old directories, but start no member on them again.\n"
    }
}

/// Where to listen for what is advertised: members bind addresses, not names.
fn bindable(peer_urls: &str) -> String {
    let listen = |text: &str| match Url::parse(text) {
        Ok(url) if url.check_bindable().is_err() => {
            text.replace(url.address(), &format!("0.0.0.0:{}", url.port()))
        }
        _ => text.to_owned(),
    };
    let urls: Vec<String> = peer_urls.split(',').map(listen).collect();
    urls.join(",")
}

fn failure(error: OfflineError) -> Failure {
    Failure::new(STATUS_ERROR, error_chain(&error))
}

/// What follows for clients if writes that they have seen are missing.
const REVISIONS_AGAIN: &str = "\nNew writes may get revisions that clients know from lost ones: \
    restart clients that keep what they read, such as Kubernetes API servers";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_opened_beside_the_new_directory() {
        for (new, beside) in [("new", "."), ("/new", "/")] {
            let line = ["quoinctl", "recover", "--apply", "--data-dir", new, "old"];
            let matches = crate::verbs::read(line.map(Into::into)).unwrap().unwrap();
            let flags = Flags(matches.subcommand().unwrap().1);
            assert_eq!(work_directory(flags, true), Path::new(beside));
        }
    }

    #[test]
    fn a_member_with_a_name_for_an_address_is_told_to_listen_everywhere() {
        let urls = "http://m1.example:2380,http://10.0.0.1:2381";
        assert_eq!(bindable(urls), "http://0.0.0.0:2380,http://10.0.0.1:2381");
        let urls = "http://localhost:2380,http://[::1]:2380";
        assert_eq!(bindable(urls), urls);
    }
}
