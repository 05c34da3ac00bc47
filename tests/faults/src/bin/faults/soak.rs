//! Rounds of faults on clusters of real processes.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use quoin_faults::{
    record::{RecordTo, Verb},
    soak::{
        delays::Delays,
        fault::Fault,
        means::{Means, Server},
        outside,
        workloads::Workload,
    },
};

use crate::{
    matrix::{Matrix, PREFIX, Side},
    simulate::Fallible,
    target::Target,
    totals::{OFTEN, Totals},
};

#[derive(Debug, Args)]
pub(crate) struct Soak {
    /// How long to go on.
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Runs this number of rounds instead.
    #[arg(long)]
    rounds: Option<u64>,
    /// What is broken: `quoin`, `etcd`, or client URLs of a running cluster, separated
    /// by commas (http only). Of the latter no process is touched, and only keys below
    /// --prefix.
    #[arg(long, default_value = "quoin")]
    target: Target,
    /// Its binary, if it is not built here (quoin) or in the path (etcd).
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Another build of it, for rolling-builds.
    #[arg(long)]
    other_binary: Option<PathBuf>,
    /// Where keys go in a running cluster. Nothing may be below it; it is emptied after
    /// each round.
    #[arg(long, default_value = PREFIX)]
    prefix: String,
    /// Lets a running cluster be disturbed by calls: leadership moved, compaction (the
    /// workload `kubernetes` has it too), defragmentation. Compaction takes the past of all
    /// keys, not only of ours.
    #[arg(long)]
    disturb: bool,
    /// Starts the clusters with mutual TLS on client and peer ports.
    #[arg(long)]
    tls: bool,
    /// Starts the members with a key file, and searches their files for plain text after each
    /// round. With --other-binary, that build must support encryption too.
    #[arg(long)]
    encrypted: bool,
    /// Starts the members with an archive in a temporary directory. After each round it must
    /// verify, and its latest state must equal the cluster's.
    #[arg(long)]
    archive: bool,
    /// Starts a standby of each cluster, and kills its members now and then. After each round it
    /// must have the cluster's keys, leases and users, and take a planned switch.
    #[arg(long, conflicts_with = "archive")]
    standby: bool,
    /// Delays that all peer links and syncs have for a whole round, separated by commas: each
    /// round's seed draws one of these; all if none is named. etcd's syncs are not delayed.
    #[arg(long, value_delimiter = ',')]
    delays: Vec<Delays>,
    #[command(flatten)]
    matrix: Matrix,
    #[command(flatten)]
    record: RecordTo,
}

/// Prints the kinds of faults and what each of them needs, and the workloads.
#[expect(clippy::print_stdout, reason = "a command prints its results")]
pub(crate) fn list() {
    let means = |server| Means {
        server,
        ..Means::default()
    };
    let on = |server, fault| match means(server).why_not(fault) {
        None => "yes",
        Some(_) => "no",
    };
    println!("{:<16} {:<6} {:<5} {:<4}", "fault", "quoin", "etcd", "URLs");
    for fault in Fault::ALL {
        let (quoin, etcd) = (on(Server::Quoin, fault), on(Server::Etcd, fault));
        let urls = if outside::FAULTS.contains(&fault) {
            "yes"
        } else {
            "no"
        };
        println!(
            "{:<16} {quoin:<6} {etcd:<5} {urls:<4} {}",
            fault.name(),
            fault.describe()
        );
        let mut reasons = [Server::Quoin, Server::Etcd].map(|server| means(server).why_not(fault));
        if reasons[0] == reasons[1] {
            reasons[1] = None;
        }
        for reason in reasons.into_iter().flatten() {
            println!("{:<34} - {reason}", "");
        }
    }
    println!("\n{:<16}", "workload");
    for one in Workload::ALL {
        println!("{:<16} {}", one.name(), one.describe());
    }
}

impl Soak {
    /// Runs rounds until the time is over; violations are an exit status.
    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    pub(crate) fn run(&self) -> Fallible<Totals> {
        if self.tls && matches!(self.target, Target::Urls(_)) {
            return Err(
                "--tls needs a cluster that is started here: --target quoin or etcd".into(),
            );
        }
        if self.encrypted && self.target != Target::Quoin {
            return Err("--encrypted needs --target quoin".into());
        }
        if self.archive && self.target != Target::Quoin {
            return Err("--archive needs --target quoin".into());
        }
        if self.standby && self.target != Target::Quoin {
            return Err("--standby needs --target quoin".into());
        }
        if !self.delays.is_empty() && matches!(self.target, Target::Urls(_)) {
            return Err("--delays needs --target quoin or etcd".into());
        }
        let matrix = self.matrix.allowed(&self.target, self.disturb)?;
        let entry = self.record.begin(Verb::Soak, self.target.name())?;
        let means = Means {
            binary: self.binary.clone(),
            other_binary: self.other_binary.clone(),
            members_count: matrix.nodes,
            tls: self.tls,
            encrypted: self.encrypted,
            archive: self.archive,
            standby: self.standby,
            delays: match self.delays.as_slice() {
                [] => Delays::value_variants().to_vec(),
                named => named.to_vec(),
            },
            ..Means::default()
        };
        let side = Side {
            target: self.target.clone(),
            of_round: self.target.of_round(means, &self.prefix)?,
            may_disturb: self.disturb,
        };
        matrix.print_left_out(&side);
        let started = Instant::now();
        let [totals] = matrix.run(&[side], |round| match self.rounds {
            Some(rounds) => round < rounds,
            None => started.elapsed() < Duration::from_secs(self.minutes.saturating_mul(60)),
        })?;
        println!(
            "{} rounds, {} with violations, in {:.0?}; clusters ran for {:.0?}",
            totals.rounds_count,
            totals.violated_count,
            started.elapsed(),
            totals.took
        );
        println!("\n{}", totals.by_fault);
        for fault in totals.by_fault.toothless(OFTEN) {
            println!("{fault} never had an effect");
        }
        entry.append(totals.figures())?;
        Ok(totals)
    }
}
