//! archive verify: reads every object, and lists what is whole.
//!
//! It fails exactly when a restore with the same flags would: of the latest state, or of a point
//! that the archive should have. It also fails for a damaged document, without which a restore may
//! choose the wrong timeline. Other damage is only listed.

use quoin_archive::{Cause, Unusable, damaged_documents, damaged_documents_of};
use quoin_offline::archive::{Catalog, Fault, Role, Span, Target, Verified, verify};
use serde_json::{Value, json};

use super::list::{is_gap, timeline_json, timeline_text};
use crate::failure::{Failure, STATUS_ERROR};
use crate::files::{aside, failure};
use crate::flags::Flags;
use crate::output::Printer;
use crate::past::archive::source::{KEY_ADVICE, STORAGE_ADVICE, Source, is_undelivered, lacks_key};
use crate::{connect, output};

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let source = Source::of_argument(flags, "archive verify")?;
    let printer = connect::printer(flags)?;
    let is_json = printer.is_json()?;
    aside(move || {
        let (mut timelines, mut complaints) = (Vec::new(), Vec::new());
        let (catalogs, mut fatal, mut repairable) = (source.catalogs()?, Vec::new(), Vec::new());
        let (chosen, mut has_damage) = (source.choose(&catalogs, Target::Latest), false);
        let chosen_id = chosen.as_ref().ok().map(|it| it.timeline.id());
        for catalog in catalogs.iter().filter(|it| source.includes(it)) {
            let is_chosen = chosen_id == Some(catalog.timeline.id());
            let is_needed = is_chosen || catalog.role != Role::Copy;
            let found = match source.read(catalog, |reader, told| verify(catalog, reader, told)) {
                Err(_) if !is_needed => {
                    let id = catalog.timeline.id();
                    crate::complain(&format!(
                        "Warning: a copy cannot be read; --timeline={id} says why."
                    ));
                    continue;
                }
                found => found?,
            };
            let damage = found.faults.iter().find(|fault| !is_gap(fault));
            has_damage |= damage.is_some();
            if is_needed && !found.is_restorable {
                // A gap that no base has closed keeps a restore from the latest state.
                let cause = damage.or(found.faults.last().filter(|_| is_chosen));
                complaints.extend(cause.map(|fault| complaint(catalog, &found.spans, fault)));
                fatal.extend(found.faults.iter().cloned());
            }
            if is_chosen && found.spans.is_empty() && found.faults.is_empty() {
                let id = catalog.timeline.id();
                complaints.push(format!("timeline {id}: it has no base"));
            }
            if is_chosen && catalog.is_distrusted && catalog.role == Role::Owner {
                let id = catalog.timeline.id();
                complaints.push(format!(
                    "timeline {id}: no trusted timeline has replaced it yet"
                ));
            }
            if is_chosen {
                repairable.extend(
                    found
                        .faults
                        .iter()
                        .filter_map(|it| repairable_name(catalog, it)),
                );
            }
            match is_json {
                true => timelines.push(verified_json(catalog, &found)),
                false => output::write(verified_text(printer, catalog, &found).as_bytes())?,
            }
        }
        let diagnosis = match complaints.is_empty() {
            true => document_advice(&source),
            false => advice(&source, &fatal, &repairable),
        };
        complaints.extend(document_complaints(&source, &catalogs)?);
        has_damage |= warn_of_documents_of_copies(&source, &catalogs);
        let restores = complaints.is_empty() && chosen.is_ok();
        if is_json {
            output::write_json(&json!({"timelines": timelines, "whole": restores}))?;
        } else if restores && has_damage {
            output::write(b"No restore needs the objects that are missing or damaged.\n")?;
        } else if restores {
            output::write(b"No object is missing or damaged.\n")?;
        }
        if complaints.is_empty() {
            return chosen.map(drop);
        }
        Err(Failure {
            diagnosis,
            ..Failure::new(STATUS_ERROR, complaints.join("\n"))
        })
    })
    .await
}

fn verified_json(catalog: &Catalog, found: &Verified) -> Value {
    let mut fields = timeline_json(catalog, &found.spans, &found.faults);
    fields["objects"] = json!(found.objects_count);
    fields["changes"] = json!(found.changes_count);
    fields["compared_bases"] = json!(found.compared_bases_count);
    fields
}

fn verified_text(printer: Printer, catalog: &Catalog, found: &Verified) -> String {
    format!(
        "{}Objects read: {}, changes: {}, bases compared with a replay: {}\n\n",
        timeline_text(printer, catalog, &found.spans, &found.faults),
        found.objects_count,
        found.changes_count,
        found.compared_bases_count,
    )
}

fn document_complaints(source: &Source, catalogs: &[Catalog]) -> Result<Vec<String>, Failure> {
    // The owner's records make a timeline a copy, whatever its own say.
    let included = (catalogs.iter()).filter(|it| source.includes(it) && it.role != Role::Copy);
    let names = damaged_documents(&*source.storage()?, included.map(|it| &it.timeline));
    let complaint = |name: &String| {
        let name = output::plain(name.as_bytes());
        format!("{name} is damaged, so a restore may choose the wrong timeline")
    };
    Ok(names
        .map_err(|error| failure(&error))?
        .iter()
        .map(complaint)
        .collect())
}

/// Returns whether one is damaged.
fn warn_of_documents_of_copies(source: &Source, catalogs: &[Catalog]) -> bool {
    let mut has_damage = false;
    for copy in (catalogs.iter()).filter(|it| source.includes(it) && it.role == Role::Copy) {
        // A copy that cannot be read has a warning of its own.
        let names = damaged_documents_of(&copy.timeline).unwrap_or_default();
        for name in &names {
            let name = output::plain(name.as_bytes());
            crate::complain(&format!("Warning: {name}, which is of a copy, is damaged."));
        }
        has_damage |= !names.is_empty();
    }
    has_damage
}

fn document_advice(source: &Source) -> String {
    format!(
        "Next: put it back from a copy of the storage. Without owner.json the owner is a guess, \
         which may be a drill, so name the right one with `quoinctl archive take-over {} \
         --timeline=ID`. Any other record counts as missing already, and can be deleted",
        source.word()
    )
}

fn advice(source: &Source, faults: &[Fault], repairable: &[String]) -> String {
    // An object that could not be read may be whole, and must not be deleted.
    if faults.iter().any(lacks_key) {
        return format!(
            "{KEY_ADVICE}. A former owner's folder does not expire; delete it if you have given \
             up its key"
        );
    }
    if faults.iter().any(is_undelivered) {
        return STORAGE_ADVICE.to_owned();
    }
    let action = match repairable {
        [] => "take a backup with `quoinctl snapshot save FILE`".to_owned(),
        names => format!(
            "delete {}, and its leader uploads the changes again or a new base within 30 \
             archive intervals",
            names.join(" and ")
        ),
    };
    format!(
        "Next: if the cluster runs, {action}; `quoinctl archive extract {} FILE --to=REVISION` \
         reaches the listed revisions",
        source.word()
    )
}

/// The damaged object, if a leader would notice its deletion: the newest base, or a later segment.
fn repairable_name(catalog: &Catalog, fault: &Fault) -> Option<String> {
    let (
        Fault::Damaged(Unusable {
            name,
            cause: Cause::Content,
            ..
        }),
        Some(base),
    ) = (fault, catalog.bases.last())
    else {
        return None;
    };
    let later = catalog.segments.iter().filter(|it| it.to > base.to);
    let mut names = later.chain([base]).map(|it| catalog.timeline.name_of(it));
    names.find(|it| it == name)
}

/// Names `fault`, and the end of the last span that begins before it.
fn complaint(catalog: &Catalog, spans: &[Span], fault: &Fault) -> String {
    let place = match fault {
        Fault::Damaged(Unusable { name, .. }) if !lacks_key(fault) => {
            let object = catalog
                .objects()
                .find(|it| catalog.timeline.name_of(it) == *name);
            object.map_or(i64::MAX, |object| object.from.revision)
        }
        Fault::Missing(revision, _)
        | Fault::MissingBase(revision)
        | Fault::Mismatch { from: revision, .. } => *revision,
        _ => return format!("timeline {}: {fault}", catalog.timeline.id()),
    };
    let reach = match spans.iter().rfind(|span| span.first.to.revision <= place) {
        Some(span) => format!(
            "from before it, the last revision that can be reached is {}",
            span.last.to.revision
        ),
        None => "no revision before it can be reached".to_owned(),
    };
    format!("timeline {}: {fault}; {reach}", catalog.timeline.id())
}
