//! A managed member's place on a host, and its process while its disk is empty or damaged.

use quoin_server::bootstrap::{Applicant, Enrolment};
use quoin_server::config::ServerConfig;
use tokio::sync::oneshot;

use super::network::Network;
use super::stepped::SteppedRuntime;
use super::surroundings::Surroundings;

/// The part of a member that only managed clusters have.
pub(super) struct Seat {
    /// Gives the name and the peer URL, which the member's successors share.
    pub(super) host: u64,
    /// `--initial-cluster` lists the hosts up to this one.
    pub(super) hosts_count: u64,
    /// Stands for `identity.json`.
    pub(super) enrolment: Option<Enrolment>,
    /// The operator has asked for the member's removal.
    pub(super) is_leaving: bool,
    /// Stands for `repair.json`: the disk has the damaged files of the host's former member.
    pub(super) is_damaged: bool,
}

/// A running applicant.
pub(super) struct Applying {
    pub(super) runtime: SteppedRuntime,
    pub(super) decision: oneshot::Receiver<Enrolment>,
}

impl Seat {
    pub(super) fn new(host: u64, hosts_count: u64) -> Self {
        Self {
            host,
            hosts_count,
            enrolment: None,
            is_leaving: false,
            is_damaged: false,
        }
    }

    pub(super) fn flags(&self) -> Vec<String> {
        let listed =
            (1..=self.hosts_count).map(|it| format!("m{it}=http://{}", Network::address(it)));
        vec![
            "--manage-membership".to_owned(),
            format!("--name=m{}", self.host),
            format!("--initial-cluster={}", Vec::from_iter(listed).join(",")),
        ]
    }
}

impl Applying {
    pub(super) fn start(
        id: u64,
        seat: &Seat,
        config: &ServerConfig,
        around: &Surroundings,
    ) -> Result<Self, String> {
        let runtime = SteppedRuntime::new().map_err(|error| error.to_string())?;
        // The simulation has no directory to rename. A member that had done so would look empty.
        let applicant = match seat.is_damaged && !quoin_failpoint::planted!("repair-renames-first")
        {
            true => Applicant::damaged(config, id, super::CLUSTER_ID),
            false => Applicant::new(config, id, false),
        };
        let transport = around.network.join(id);
        let (record, (decided, decision)) = (around.record.clone(), oneshot::channel());
        runtime.handle().spawn(async move {
            let report = |reason| record.tell(|| format!("member {id} waits: {reason}"));
            let deciding = applicant.decide(&transport, &report);
            drop(decided.send(applicant.answer_during(&transport, deciding).await));
        });
        Ok(Self { runtime, decision })
    }
}
