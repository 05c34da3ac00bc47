//! What the surviving directories of a cluster hold, and what to make of them.

use std::path::{Path, PathBuf};

use quoin_base::error_chain::error_chain;
use quoin_state::alarm::Alarms;
use quoin_store::backend;

use crate::{
    dispute,
    error::OfflineError,
    fork,
    progress::{Progress, Told},
    state::{Memberships, State},
    survivor::{History, Position, Report, Survivor},
    verdict::{Electorate, Evidence, Verdict, Witnesses},
};

/// A surviving directory.
#[derive(Debug, Clone)]
pub struct Source {
    /// The data directory.
    pub data_directory: PathBuf,
    /// Directory of the log, if it is not below it.
    pub wal_directory: Option<PathBuf>,
    /// Opens the directory if it is encrypted.
    pub key: Option<crate::KeyFile>,
}

impl Source {
    /// Reads `DIR`, or `DIR=WALDIR` for a log on a disk of its own.
    pub fn parse(text: &str) -> Self {
        match text.split_once('=') {
            Some((data, wal)) if !Path::new(text).exists() => Self {
                data_directory: data.into(),
                wal_directory: Some(wal.into()),
                key: None,
            },
            _ => Self {
                data_directory: text.into(),
                wal_directory: None,
                key: None,
            },
        }
    }
}

/// What survived of a cluster. While it lives no member can start on it.
#[derive(Debug)]
pub struct Plan {
    survivors: Vec<Survivor>,
    freshest: usize,
    /// The freshest one whose state can be used, with that state.
    chosen: Option<(usize, State)>,
    electorates: Vec<Electorate>,
    verdict: Verdict,
    /// The freshest log goes on where no usable state leads up to: what that is.
    unreached: Option<String>,
    /// Names two directories of different histories.
    pub(crate) fork: Option<String>,
    /// Why the chosen state may be the wrong one of two.
    pub(crate) dispute: Option<String>,
    /// The operator's choice; see [`Self::revision_bump`].
    pub(crate) asked_bump: Option<u64>,
}

impl Plan {
    /// Reads the directories; copies of their states are opened one after the
    /// other below `work_directory`, which must have room for the two largest.
    ///
    /// # Errors
    /// A directory is no member's or in use, they are not of one cluster, or there is no
    /// room for the copies.
    pub fn make(
        sources: &[Source],
        work_directory: &Path,
        told: &mut dyn FnMut(&Progress),
    ) -> Result<Self, OfflineError> {
        let opened = sources.iter().map(Survivor::open);
        let mut survivors = opened.collect::<Result<Vec<_>, _>>()?;
        check_together(&survivors)?;
        check_origins(&survivors)?;
        let mut chosen: Option<(usize, State)> = None;
        let mut newest: Option<(Position, Memberships)> = None;
        let (is_alone, mut alarms) = (sources.len() == 1, None);
        for position in by_freshness(&survivors) {
            let Some(survivor) = survivors.get_mut(position) else {
                continue;
            };
            let state =
                read_state(survivor, is_alone, &mut alarms, work_directory, told).transpose()?;
            let memberships = match &state {
                Some(state) => state.memberships.clone(),
                None => of_log(survivor),
            };
            let last = survivor.report.last;
            let is_newer = newest.as_ref().is_none_or(|(newest, _)| *newest < last);
            if memberships.newest.is_some() && is_newer {
                newest = Some((last, memberships));
            }
            if let Some(state) = state
                && chosen
                    .as_ref()
                    .is_none_or(|(_, known)| known.last < state.last)
            {
                chosen = Some((position, state));
            }
        }
        let memberships = newest
            .map(|(_, memberships)| memberships)
            .unwrap_or_default();
        let fork = fork::find(&survivors, memberships.newest.as_ref());
        if let Some((position, known)) = &chosen
            && fork.is_none()
            && let Some(state) = lend(&mut survivors, *position, known, work_directory, told)
        {
            chosen = Some((*position, state?));
        }
        dispute::note_contradictions(&mut survivors);
        let dispute = match chosen.as_ref().filter(|_| fork.is_none()) {
            Some((position, state)) => {
                dispute::find(&survivors, *position, state, work_directory, told)?
            }
            None => None,
        };
        fork::doubt_new_volumes(&mut survivors);
        Ok(Self::judge(survivors, chosen, &memberships, fork, dispute))
    }

    fn judge(
        survivors: Vec<Survivor>,
        chosen: Option<(usize, State)>,
        memberships: &Memberships,
        fork: Option<String>,
        dispute: Option<String>,
    ) -> Self {
        let committed_index = survivors
            .iter()
            .map(|survivor| survivor.report.committed_index);
        let committed_index = committed_index.max().unwrap_or_default();
        let witnesses = witnesses(&survivors);
        let electorates = electorates(&witnesses, memberships, committed_index);
        let freshest = by_freshness(&survivors)
            .first()
            .copied()
            .unwrap_or_default();
        let freshest_last = survivors
            .get(freshest)
            .map_or(Position::default(), |survivor| survivor.report.last);
        let last = chosen
            .as_ref()
            .map_or(Position::default(), |(_, state)| state.last);
        let common_index = match &chosen {
            Some((position, state)) => common_index(
                survivors.get(freshest),
                survivors.get(*position),
                state.last,
            ),
            None => 0,
        };
        let is_behind = last != freshest_last;
        let unreached = chosen
            .as_ref()
            .filter(|(position, _)| is_behind && *position != freshest)
            .and(survivors.get(freshest))
            .map(|survivor| unreached(&survivor.report, common_index));
        let is_open = (chosen.as_ref()).is_some_and(|(_, it)| dispute::was_open(&survivors, it));
        let is_seeding = chosen.as_ref().is_some_and(|(position, state)| {
            state.is_seeding(survivors.get(*position).is_some_and(Survivor::has_source))
        });
        let doubt = fork
            .clone()
            .or(dispute.clone())
            .or_else(|| match &survivors[..] {
                _ if is_open => {
                    Some("the members' states were tied, and this one may be wrong".into())
                }
                _ if is_seeding => Some("the state is a partial copy of its source's".into()),
                [only] if only.is_quarantined => {
                    Some("the state is in quarantine, and may be wrong".into())
                }
                all => fork::doubt(all, all.get(freshest)?, memberships.newest.as_ref()?),
            });
        let verdict = Verdict::of(&Evidence {
            doubt,
            electorates: electorates.clone(),
            witnesses,
            last_term: freshest_last.term,
            committed_index,
            last_index: last.index,
            common_index,
            is_behind,
        });
        Self {
            survivors,
            freshest,
            chosen,
            electorates,
            verdict,
            unreached,
            fork,
            dispute,
            asked_bump: None,
        }
    }

    pub(crate) fn state(&self) -> Option<&State> {
        self.chosen.as_ref().map(|(_, state)| state)
    }

    /// Whether a member has learnt that it was halted or removed.
    pub(crate) fn has_dismissed(&self) -> bool {
        let is_gone = |it: &Survivor| it.was_halted() || it.knows_of_removal();
        self.survivors.iter().any(is_gone)
    }

    pub(crate) fn has_quarantined(&self) -> bool {
        self.survivors.iter().any(|it| it.is_quarantined)
    }

    /// Whether the members had found a difference between their states, and not settled it.
    pub(crate) fn was_disputed(&self) -> bool {
        (self.state()).is_some_and(|state| dispute::was_open(&self.survivors, state))
    }

    /// Whether the archive may have the uploads of a member whose state was wrong.
    #[doc(hidden)]
    pub fn distrusts_archive(&self) -> bool {
        (self.state().zip(self.chosen())).is_some_and(|(state, report)| {
            dispute::taints_timeline(&self.survivors, state, report.cluster_id)
        })
    }

    /// What the freshest log has and no usable state leads up to, if anything.
    pub(crate) fn unreached(&self) -> Option<&str> {
        self.unreached.as_deref()
    }

    /// What each directory holds, in the order given.
    pub fn reports(&self) -> impl ExactSizeIterator<Item = &Report> {
        self.survivors.iter().map(|survivor| &survivor.report)
    }

    /// The directory with the freshest log: last term, then last index.
    pub fn freshest(&self) -> Option<&Report> {
        self.survivors
            .get(self.freshest)
            .map(|survivor| &survivor.report)
    }

    /// The directory that a new cluster would be made from: the freshest one, unless
    /// its state cannot be used.
    pub fn chosen(&self) -> Option<&Report> {
        let (position, _) = self.chosen.as_ref()?;
        self.survivors
            .get(*position)
            .map(|survivor| &survivor.report)
    }

    /// Where the state ends that a new cluster would be made from: not always where the
    /// log of its directory does. It may be cut, or go on with the log of another one.
    pub(crate) fn end(&self) -> Option<Position> {
        self.chosen.as_ref().map(|(_, state)| state.last)
    }

    /// Digest of that state; 0 if it is not known.
    pub(crate) fn digest(&self) -> Option<u128> {
        let (_, state) = self.chosen.as_ref()?;
        Some(state.backend.read().digest().value)
    }

    /// Who voted, and who of them survives.
    pub fn electorates(&self) -> &[Electorate] {
        &self.electorates
    }

    /// Whether anything acknowledged may be missing.
    pub fn verdict(&self) -> &Verdict {
        &self.verdict
    }

    /// The state that a new cluster is made from.
    ///
    /// # Errors
    /// There is none, or it is a partial copy.
    pub(crate) fn into_state(self) -> Result<(Report, State), OfflineError> {
        let reports = self.survivors.iter().map(|survivor| &survivor.report);
        let damage = reports.flat_map(|report| &report.damage);
        let damage = damage.cloned().collect::<Vec<_>>().join("; ");
        let (position, state) = self.chosen.ok_or(OfflineError::Unusable(damage.clone()))?;
        let mut survivors = self.survivors;
        if position >= survivors.len() {
            return Err(OfflineError::Unusable(damage));
        }
        let survivor = survivors.swap_remove(position);
        let (has_source, report) = (survivor.has_source(), survivor.report);
        if state.is_seeding(has_source) {
            let path = report.directory;
            return Err(OfflineError::Seeding { path });
        }
        Ok((report, state))
    }
}

/// One cluster, and each member once.
fn check_together(survivors: &[Survivor]) -> Result<(), OfflineError> {
    let mut seen: Vec<&Report> = Vec::new();
    for report in survivors.iter().map(|survivor| &survivor.report) {
        let (path, id) = (report.directory.display(), report.member_id);
        for other in &seen {
            let beside = other.directory.display();
            if other.cluster_id != report.cluster_id
                && report.cluster_id != 0
                && other.cluster_id != 0
            {
                return Err(OfflineError::Sources(format!(
                    "{beside} is of cluster {:x}, {path} of cluster {:x}; give the directories of \
                     one cluster only",
                    other.cluster_id, report.cluster_id
                )));
            }
            if other.member_id == id && id != 0 {
                return Err(OfflineError::Sources(format!(
                    "{beside} and {path} are both of member {id:x}; give each member once, with \
                     its latest data"
                )));
            }
        }
        seen.push(report);
    }
    if survivors.is_empty() {
        let text = "no directory given; list the data directories that survived";
        return Err(OfflineError::Sources(text.to_owned()));
    }
    Ok(())
}

/// Members that were founded with different data have equal ids but no history in common.
fn check_origins(survivors: &[Survivor]) -> Result<(), OfflineError> {
    for one in survivors {
        let differs = |other: &&Survivor| one.origin.conflicts_with(other.origin.fingerprint);
        if let Some(other) = survivors.iter().find(differs) {
            return Err(OfflineError::Sources(format!(
                "{} was made from {}, {} from {}; give the directories of one origin only",
                one.report.directory.display(),
                one.origin.source,
                other.report.directory.display(),
                other.origin.source
            )));
        }
    }
    Ok(())
}

/// Positions of the directories, the freshest log first.
fn by_freshness(survivors: &[Survivor]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..survivors.len()).collect();
    let last = |position: &usize| {
        survivors
            .get(*position)
            .map(|survivor| survivor.report.last)
    };
    // Stable: of equals, the first one given.
    order.sort_by_key(|position| std::cmp::Reverse(last(position)));
    order
}

/// Reads the state of a directory and completes its report. Want of room for the copy is no
/// damage: entries that only this state leads up to would be given up for it.
/// A quarantined state shows its ancestry, but is used only if the operator has given it alone.
/// `alarms` are those of the freshest state, which is read first.
fn read_state(
    survivor: &mut Survivor,
    is_alone: bool,
    alarms: &mut Option<Alarms>,
    work: &Path,
    told: Told<'_>,
) -> Option<Result<State, OfflineError>> {
    let (owner, has_source) = (survivor.owner(), survivor.has_source());
    let report = &mut survivor.report;
    let log = survivor.log.as_ref()?;
    if report.member_id == 0 {
        report
            .damage
            .push("neither identity nor log say whose state it is".to_owned());
        return None;
    }
    let cipher = survivor.cipher.clone();
    let read = State::read(&survivor.backend_directory, owner, cipher, log, work, told);
    let own = read.as_ref().ok().map(|state| &state.alarms);
    *alarms = alarms.take().or_else(|| own.cloned());
    let mut known = own.into_iter().chain(alarms.as_ref());
    survivor.alarmed_since = known.find_map(|it| it.quarantined_since(report.member_id));
    if let Some(text) = dispute::quarantine(&survivor.member_directory, survivor.alarmed_since) {
        report.damage.push(text);
        survivor.is_quarantined = true;
    }
    let mut state = match read {
        Ok(state) => state,
        Err(error) if error.is_local() => return Some(Err(error)),
        Err(error) => {
            report
                .damage
                .push(format!("state: {}", error_chain(&error)));
            return None;
        }
    };
    let view = state.store.read();
    survivor.history = view
        .point()
        .filter(|_| state.cut.is_none())
        .map(|end| History {
            lineage: view.lineage(),
            end,
            committed: state.committed,
        });
    survivor.founding = quoin_store::mvcc::lineage::founding(view.backend());
    drop(view);
    let members = state.memberships.newest.iter().flat_map(|it| &it.members);
    survivor.member_ids = members.map(|it| it.id).collect();
    report.committed_index = report.committed_index.max(state.checkpoint.index);
    if let Some(cut) = state.cut.take() {
        report.damage.push(cut);
    }
    if state.is_log_overruled {
        report.damage.push(format!(
            "a snapshot was installed up to entry {} and the log not yet cut: entries in it from \
             there on are of a leader that was overruled, and do not count",
            state.checkpoint.index
        ));
    }
    if state.is_log_overruled || state.checkpoint.index > report.last.index {
        fork::doubt_short_log(report, &state, log);
        // A snapshot was installed, and the log had not given way yet.
        report.last = state.checkpoint;
    }
    if state.is_seeding(has_source) {
        let text = "its cluster was still seeding, so the state is a partial copy";
        report.damage.push(text.to_owned());
    }
    if survivor.is_quarantined && !is_alone {
        return None;
    }
    report.is_usable = true;
    report.name = state.name_of(report.member_id).unwrap_or_default();
    report.engine = state
        .engine
        .map_or("", backend::EngineKind::name)
        .to_owned();
    report.applied_index = state.checkpoint.index;
    report.replayed_count = state.replayed_count;
    report.revision = state.store.revision();
    report.keys_count = state.store.keys_count();
    report.digest = state.digest_text();
    survivor.checkpoint = Some(state.checkpoint);
    Some(Ok(state))
}

/// Applies the freshest log to the checkpoint of the one at `position`, whose state
/// `known` is, if the freshest one has no state to be used.
fn lend(
    survivors: &mut [Survivor],
    position: usize,
    known: &State,
    work: &Path,
    told: Told<'_>,
) -> Option<Result<State, OfflineError>> {
    let freshest = by_freshness(survivors).first().copied()?;
    let (lender, used) = (survivors.get(freshest)?, survivors.get(position)?);
    let end = lender.report.last;
    if lender.report.is_usable || !lender.report.is_log_sound || end <= known.last {
        return None;
    }
    let (log, checkpoint) = (lender.log.as_ref()?, known.checkpoint);
    if !lender.goes_on_from(checkpoint) {
        return None;
    }
    let state = match State::read(
        &used.backend_directory,
        used.owner(),
        used.cipher.clone(),
        log,
        work,
        told,
    ) {
        Err(error) if error.is_local() => return Some(Err(error)),
        read => read.ok()?,
    };
    let is_outvoted = (state.alarms.quarantined_since(used.report.member_id)).is_some();
    if state.cut.is_some() || state.last != end || is_outvoted {
        return None;
    }
    let text = format!(
        "its log is used: it was applied to the checkpoint of {}, from entry {} to {}",
        used.report.directory.display(),
        checkpoint.index.saturating_add(1),
        end.index
    );
    survivors.get_mut(freshest)?.report.damage.push(text);
    Some(Ok(state))
}

/// What to do about entries behind `common_index` that cannot be applied.
fn unreached(freshest: &Report, common_index: u64) -> String {
    let directory = freshest.directory.display();
    format!(
        "{directory} has the freshest log, with entries {} to {} that cannot be applied: its own \
         state cannot be used ({}), and no other checkpoint leads up to them; add a directory \
         whose state does, or leave {directory} out to go on without these entries",
        common_index.saturating_add(1),
        freshest.last.index,
        freshest.damage.join("; ")
    )
}

/// The memberships that the log of an unusable state shows.
fn of_log(survivor: &Survivor) -> Memberships {
    let mut memberships = Memberships::default();
    let Some(log) = &survivor.log else {
        return memberships;
    };
    let before = quoin_raft::LogId {
        term: 0,
        index: log.first_index().saturating_sub(1),
    };
    let from = quoin_raft::Applied {
        log_id: (before.index > 0).then_some(before),
        membership: None,
    };
    let entries = log.entries_after(&from).into_iter().flatten();
    entries
        .map_while(Result::ok)
        .for_each(|entry| memberships.note_entry(&entry));
    memberships
}

fn witnesses(survivors: &[Survivor]) -> Witnesses {
    let reports = survivors.iter().map(|survivor| &survivor.report);
    let sound = reports.filter(|report| report.is_log_sound);
    Witnesses::new(sound.map(|it| (it.member_id, it.vote_term.max(it.last.term))))
}

/// The sets of voters that may have been in force at the end.
fn electorates(
    witnesses: &Witnesses,
    memberships: &Memberships,
    committed_index: u64,
) -> Vec<Electorate> {
    let is_open = memberships.newest_index > committed_index;
    let before = memberships.before.iter().filter(|_| is_open);
    let mut electorates: Vec<Electorate> = memberships
        .newest
        .iter()
        .chain(before)
        .flat_map(|quorums| &quorums.voters)
        .map(|voters| witnesses.among(voters))
        .collect();
    electorates.sort_by(|one, other| one.voters.cmp(&other.voters));
    electorates.dedup();
    electorates
}

/// Up to where the log that is used, which ends at `last`, agrees with the
/// freshest one.
fn common_index(freshest: Option<&Survivor>, used: Option<&Survivor>, last: Position) -> u64 {
    let (Some(freshest), Some(used)) = (freshest, used) else {
        return 0;
    };
    let end = freshest.report.last;
    // Entries of one term come from one leader, in one order.
    if end.term == last.term {
        return last.index.min(end.index);
    }
    let agree = |index: &u64| {
        let term = used.term_at(*index);
        term.is_some() && term == freshest.term_at(*index)
    };
    let least = used.report.applied_index.min(last.index);
    let tail = least.saturating_add(1)..=last.index.min(end.index);
    tail.rev().find(agree).unwrap_or(least)
}
