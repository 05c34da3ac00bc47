//! archive list: what the names of the objects say. It reads no base or segment, and needs no key.

use quoin_archive::Object;
use quoin_offline::archive::{Catalog, Fault, Role, Span};
use serde_json::{Value, json};

use crate::connect;
use crate::failure::Failure;
use crate::files::aside;
use crate::flags::Flags;
use crate::output::{self, Printer, size};
use crate::past::archive::source::{Source, warn_of_timeline};
use crate::past::moment::time_text;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let source = Source::of_argument(flags, "archive list")?;
    let printer = connect::printer(flags)?;
    let is_json = printer.is_json()?;
    aside(move || {
        let catalogs = source.catalogs()?;
        let shown = catalogs.iter().filter(|it| source.includes(it));
        shown.clone().for_each(warn_of_timeline);
        if is_json {
            let timelines = shown.map(|it| timeline_json(it, &it.spans(), &it.faults()));
            return output::write_json(&json!({"timelines": Vec::from_iter(timelines)}));
        }
        let texts = shown.map(|it| timeline_text(printer, it, &it.spans(), &it.faults()));
        output::write(Vec::from_iter(texts).join("\n").as_bytes())
    })
    .await
}

/// A heading, a row for each span, and a line for each fault.
pub(super) fn timeline_text(
    printer: Printer,
    catalog: &Catalog,
    spans: &[Span],
    faults: &[Fault],
) -> String {
    let mut text = format!(
        "Timeline {} of cluster {}\nBases: {} ({}), segments: {} ({})\n",
        catalog.timeline.id(),
        catalog
            .head
            .as_ref()
            .map_or("unknown".to_owned(), |head| format!(
                "{:x}",
                head.cluster_id
            )),
        catalog.bases.len(),
        size(bytes_of(&catalog.bases)),
        catalog.segments.len(),
        size(bytes_of(&catalog.segments)),
    );
    let cells = |object: Object| [object.to.revision.to_string(), time_text(object.time)];
    let rows = spans
        .iter()
        .map(|span| [cells(span.first), cells(span.last)].concat());
    text += &printer.rows(
        &["FROM REVISION", "FROM TIME", "TO REVISION", "TO TIME"],
        &Vec::from_iter(rows),
    );
    for fault in faults {
        text += &format!(
            "{}: {fault}\n",
            if is_gap(fault) { "Note" } else { "Problem" }
        );
    }
    text += &format!("Role: {}", role_text(catalog));
    if let Some(parent) = &catalog.parent {
        let verb = match catalog.is_parent_presumed() {
            true => "may continue",
            false => "continues",
        };
        text += &format!(
            "; {verb} timeline {} from revision {}",
            parent.timeline, parent.revision
        );
    }
    if catalog.is_disputed && catalog.is_contested {
        text += "\nNote: its rival is not known to descend from it, so its points need --timeline";
    } else if catalog.is_disputed && catalog.role != Role::Copy {
        text += "\nNote: the owner is not known to descend from it, so its points need --timeline";
    }
    if let count @ 1.. = catalog.foreign_count {
        text += &format!("\nNote: {count} objects of another history are left out");
    }
    text + "\n"
}

fn role_text(catalog: &Catalog) -> &'static str {
    match catalog.role {
        Role::Copy => "copy",
        Role::Former(_) => "former owner",
        Role::Owner if !catalog.is_contested => "owner",
        Role::Successor => "successor",
        Role::Owner | Role::Rival => "rival",
    }
}

pub(super) fn timeline_json(catalog: &Catalog, spans: &[Span], faults: &[Fault]) -> Value {
    let spans = spans.iter().map(|span| {
        json!({
            "from_revision": span.first.to.revision,
            "from_time": time_text(span.first.time),
            "to_revision": span.last.to.revision,
            "to_time": time_text(span.last.time),
        })
    });
    let faults = faults.iter().map(|fault| {
        let kind = match fault {
            Fault::Gap(..) => "gap",
            Fault::Missing(..) | Fault::MissingBase(_) | Fault::NoHead(_) => "missing",
            _ => "damaged",
        };
        json!({"kind": kind, "text": fault.to_string()})
    });
    json!({
        "timeline": catalog.timeline.id(),
        "cluster_id": catalog.head.as_ref().map(|head| head.cluster_id),
        "distrusted": catalog.is_distrusted,
        "role": role_text(catalog),
        "parent": catalog.parent,
        "parent_presumed": catalog.is_parent_presumed(),
        "foreign_objects": catalog.foreign_count,
        "bases": catalog.bases.len(),
        "bases_bytes": bytes_of(&catalog.bases),
        "segments": catalog.segments.len(),
        "segments_bytes": bytes_of(&catalog.segments),
        "spans": Vec::from_iter(spans),
        "faults": Vec::from_iter(faults),
    })
}

/// A gap is no damage: the archive has everything that the cluster uploaded.
pub(super) fn is_gap(fault: &Fault) -> bool {
    matches!(fault, Fault::Gap(..))
}

fn bytes_of(objects: &[Object]) -> u64 {
    objects
        .iter()
        .map(|object| object.bytes)
        .fold(0, u64::saturating_add)
}
