//! Finds surviving states that differ although they have applied the same log.

use std::path::Path;

use quoin_base::error_chain::error_chain;
use quoin_state::agreement::{CopyMark, Divergence, Quarantine, has_dispute_in};
use quoin_state::cluster::ArchiveMark;

use crate::{
    error::OfflineError,
    progress::Told,
    state::State,
    survivor::{Report, Survivor},
};

/// Whether two states stand at one place of one log and are not the same: one of them went
/// wrong. A state stands before the end of its log if not all of that could be applied.
pub(crate) fn contradict(one: &Report, other: &Report) -> bool {
    let base = |report: &Report| report.digest.split('@').nth(1).map(str::to_owned);
    let end = |report: &Report| report.applied_index.saturating_add(report.replayed_count);
    let are_known = !one.digest.is_empty() && !other.digest.is_empty();
    let are_together = one.last == other.last && end(one) == end(other);
    are_known && are_together && base(one) == base(other) && one.digest != other.digest
}

/// Notes at each state which other one contradicts it.
pub(crate) fn note_contradictions(survivors: &mut [Survivor]) {
    let states = survivors.iter().map(|survivor| survivor.report.clone());
    let states: Vec<Report> = states.collect();
    for report in survivors.iter_mut().map(|survivor| &mut survivor.report) {
        if let Some(other) = states.iter().find(|other| contradict(report, other)) {
            report.damage.push(format!(
                "its state at entry {} differs from that of {}: one of them went wrong",
                report.last.index,
                other.directory.display()
            ));
        }
    }
}

/// Why `state`, which is that of the survivor at `position`, may be the wrong one of two.
///
/// # Errors
/// There is no room for a copy below `work`.
pub(crate) fn find(
    survivors: &[Survivor],
    position: usize,
    state: &State,
    work: &Path,
    told: Told<'_>,
) -> Result<Option<String>, OfflineError> {
    let Some(source) = survivors.get(position) else {
        return Ok(None);
    };
    let chosen = &source.report;
    let mut compared = Vec::new();
    for survivor in survivors.iter().filter(|it| it.report.is_usable) {
        let report = caught_up(survivor, source, state, work, told)?;
        compared.push((report, CopyMark::is_in(&survivor.member_directory)));
    }
    let mut reports = compared.iter().map(|(report, _)| report);
    // The members have compared what may be too far apart here.
    if state.alarms.is_tied() {
        return Ok(reports.find(|it| it.digest != chosen.digest).map(|other| {
            format!(
                "the members' states were tied (CORRUPT with member id 0), so {} or {} may be the \
                 wrong one; give only the directory whose state is right",
                chosen.directory.display(),
                other.directory.display(),
            )
        }));
    }
    let holders =
        |of: &Report| Vec::from_iter(compared.iter().filter(|it| it.0.digest == of.digest));
    // A copy may repeat the chosen state's fault. One that contradicts it cannot.
    let witnesses_count = (holders(chosen).iter().filter(|(_, is_copy)| !is_copy)).count();
    let is_rival = |it: &&Report| contradict(chosen, it) && witnesses_count <= holders(it).len();
    Ok(reports.find(is_rival).map(|other| {
        format!(
            "the states of {} and {} differ at entry {}, and one of them went wrong: {} of the \
             directories given have the first, {} the second{}; leave out the wrong one",
            chosen.directory.display(),
            other.directory.display(),
            chosen.last.index,
            holders(chosen).len(),
            holders(other).len(),
            match compared.iter().any(|(_, is_copy)| *is_copy) {
                true => ", but those with the file member/COPIED may only repeat another's",
                false => "",
            },
        )
    }))
}

/// Whether the members had found a difference that they had not settled.
pub(crate) fn was_open(survivors: &[Survivor], state: &State) -> bool {
    state.alarms.is_tied() || (survivors.iter()).any(|it| has_dispute_in(&it.member_directory))
}

/// Whether a member that has uploaded to the timeline of `state` may have been wrong. The cluster
/// may have been lost before its leader could record that in the archive.
pub(crate) fn taints_timeline(survivors: &[Survivor], state: &State, cluster_id: u64) -> bool {
    let writers = ArchiveMark::read(&state.backend.read(), cluster_id).writers;
    let is_suspect = |it: &Survivor| {
        let is_contradicted = || (survivors.iter()).any(|to| contradict(&it.report, &to.report));
        writers.contains(&it.report.member_id) && (has_diverged(it) || is_contradicted())
    };
    was_open(survivors, state) || survivors.iter().any(is_suspect)
}

fn has_diverged(survivor: &Survivor) -> bool {
    let found = divergence(&survivor.member_directory, survivor.alarmed_since);
    found.ok().flatten().is_some_and(|it| !it.is_unreadable)
}

/// What the member would know at a start, with an alarm `since` that log index.
fn divergence(directory: &Path, since: Option<u64>) -> Result<Option<Divergence>, String> {
    let quarantine = Quarantine::open(directory).map_err(|error| error_chain(&error))?;
    quarantine.presume(since);
    Ok(quarantine.divergence())
}

/// Why a state is known to be wrong, if it is.
pub(crate) fn quarantine(member_directory: &Path, alarmed_since: Option<u64>) -> Option<String> {
    let describe = |divergence: Divergence| {
        let fault = match divergence.is_unreadable {
            true => "was unreadable in part",
            false => "differed from that of the others",
        };
        format!(
            "in quarantine: its state {fault} from entry {} on; its log counts, and `quoinctl \
             recover` uses its state only if it is given alone",
            divergence.differed_index
        )
    };
    divergence(member_directory, alarmed_since).map_or_else(Some, |it| it.map(describe))
}

/// The survivor's report, as if it had applied the longer log of `source` too. Only digests of one
/// entry can be compared, and a leader's log is often the longest.
fn caught_up(
    survivor: &Survivor,
    source: &Survivor,
    state: &State,
    work: &Path,
    told: Told<'_>,
) -> Result<Report, OfflineError> {
    let (own, chosen) = (&survivor.report, &source.report);
    let is_behind = own.last < chosen.last && state.last == chosen.last;
    let checkpoint = survivor.checkpoint.filter(|it| source.goes_on_from(*it));
    let Some(log) = (source.log.as_ref()).filter(|_| is_behind && checkpoint.is_some()) else {
        return Ok(own.clone());
    };
    let (directory, cipher) = (&survivor.backend_directory, survivor.cipher.clone());
    match State::read(directory, survivor.owner(), cipher, log, work, told) {
        Ok(later) if later.cut.is_none() && later.last == state.last => Ok(Report {
            directory: own.directory.clone(),
            digest: later.digest_text(),
            ..chosen.clone()
        }),
        Err(error) if error.is_local() => Err(error),
        _ => Ok(own.clone()),
    }
}
