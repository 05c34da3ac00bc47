//! snapshot restore of an archive: an extract to a temporary file, and the usual restore of that.

use quoin_archive::{Heir, Owner, Parent, Timeline};
use quoin_offline::archive::{Catalog, Target};
use quoin_offline::{Founder, NewDirectory};

use super::claim::{Claim, find_records};
use crate::failure::{Failure, STATUS_ERROR};
use crate::files::{aside, failure, new_member};
use crate::flags::Flags;
use crate::past::archive::point::{
    Point, highest_possible_revision, highest_revision, position_text,
};
use crate::past::archive::source::Source;
use crate::past::moment;
use crate::progress::Progress;
use crate::{connect, output};

/// Makes a member's data directory from the archive that is the argument.
pub(crate) async fn restore(flags: Flags<'_>) -> Result<(), Failure> {
    let mut source = Source::of_argument(flags, "snapshot restore")?;
    let (target, is_json) = (moment::target(flags)?, connect::printer(flags)?.is_json()?);
    let member = new_member::Target::read(flags)?;
    check_flags_for_files(flags)?;
    let (takes_over, url) = (flags.switch("take-over")?, source.word());
    let (point, is_heir) = aside(move || {
        let founder = member.founder()?;
        // The claim refuses a directory that is taken before any download, and gives the working
        // copies a place on the member's volume.
        let claim = NewDirectory::create(founder.clone()).map_err(|error| failure(&error))?;
        let work = source
            .work_directory
            .get_or_insert_with(|| founder.data_directory().to_owned())
            .clone();
        let seen = takes_over.then(|| find_records(&source)).transpose()?;
        let catalogs = source.catalogs()?;
        let catalog = source.choose(&catalogs, target)?;
        let (point, mut file) = Point::read(&source, &catalog, target, |past, told| {
            let (id, to) = (catalog.timeline.id(), position_text(past.position()));
            past.to_source(&work, &format!("timeline-{id}-to-{to}"), told)
        })?;
        drop(claim);
        let named = match takes_over {
            true => None,
            false => named_heir(&source, &point, &founder, member.first_revision(&file))?,
        };
        let _progress = Progress::start_logged("making the member");
        let revision = member.make_from(&mut file, &founder)?;
        warn_of_reused_revisions(revision, &point, &catalogs);
        // An heir without an origin would match every cluster with its id.
        let origin = founder.origin().ok_or_else(|| {
            let text = "the new member's identity.json cannot be read back; check its volume";
            Failure::new(STATUS_ERROR, text)
        })?;
        let heir = Heir {
            cluster_id: founder.cluster_id(),
            first_revision: revision,
            timeline: None,
            parent: Parent::up_to(&point.timeline, point.position),
            is_presumed: false,
            origin: Some(origin),
        };
        let is_heir = takes_over || named.is_some_and(|it| it.origin == heir.origin);
        if let Some(seen) = seen {
            let claim = Claim {
                heir,
                member_id: founder.member_id(),
                is_repeated: matches!(target, Target::Position(_)),
                seen,
                catalogs: &catalogs,
            };
            claim.record(&source)?;
        }
        Ok((point, is_heir))
    })
    .await?;
    point.warn_of_rows();
    tell_ownership(is_heir, &url);
    // With its index, also of 0, a `--to` tells the other members' restores that it is a copy.
    let to = format!("{}.{}", point.position.revision, point.position.index);
    if is_json {
        let mut fields = point.json();
        fields["to"] = to.into();
        return output::write_json(&fields);
    }
    let bump = match flags.switch("mark-compacted")? {
        true => format!(
            " --bump-revision={} --mark-compacted",
            flags.text("bump-revision")
        ),
        false => String::new(),
    };
    let text = format!(
        "Restored {point}.\nEvery other member needs exactly this state. Restore each with:\n  \
         --timeline={} --to={to}{bump}\n",
        point.timeline,
    );
    output::write(text.as_bytes())
}

/// `revision` is the new cluster's first.
fn warn_of_reused_revisions(revision: i64, point: &Point, catalogs: &[Catalog]) {
    // A watch resumes one after the revision that its client has seen, and a compaction at exactly
    // that revision does not cancel it.
    let (last, resumed) = (highest_revision(catalogs), revision - 1);
    if resumed <= last {
        crate::complain(&format!(
            "Warning: the new cluster starts at revision {revision}, and the archive's \
             timelines reach {last}. If clients cache what they read, restore all members with \
             --bump-revision={} --mark-compacted. Ignore this if only the cluster that this \
             member joins has come that far.",
            point.bump(catalogs)
        ));
    } else if resumed <= highest_possible_revision(catalogs) {
        crate::complain(&format!(
            "Warning: the new cluster starts at revision {revision}, which a promoted standby \
             may have used. If one was promoted, watchers will skip writes, unless you \
             restore all members with --bump-revision={} --mark-compacted.",
            point.bump(catalogs)
        ));
    }
}

fn check_flags_for_files(flags: Flags<'_>) -> Result<(), Failure> {
    if flags.switch("once")? {
        return Err(Failure::arguments(
            "--once needs a file; make one with `quoinctl archive extract`",
        ));
    }
    if flags.switch("skip-hash-check")? {
        crate::complain("Warning: --skip-hash-check has no effect on an archive.");
    }
    Ok(())
}

fn tell_ownership(is_heir: bool, url: &str) {
    crate::complain(&match is_heir {
        true => format!(
            "The new cluster owns the archive as soon as it has uploaded a base. If you discard \
             it, name the present owner again with `quoinctl archive take-over {url} \
             --timeline=ID`."
        ),
        false => format!(
            "The new cluster does not own the archive, unless its other members have taken it \
             over. If it is a copy, give it its own --archive. If it replaces the owner, start it \
             and run `quoinctl archive take-over {url} --timeline=ID` with its new timeline, which \
             `quoinctl archive list {url}` shows."
        ),
    });
}

/// The next owner, if the restore of another member has named this cluster. Blocks.
fn named_heir(
    source: &Source,
    point: &Point,
    founder: &Founder,
    first_revision: i64,
) -> Result<Option<Heir>, Failure> {
    // The listing has warned of an owner that cannot be read.
    let storage = source.storage()?;
    let owner = Owner::read(&*storage).unwrap_or_default();
    let named = owner.and_then(|it| it.heir);
    let Some(heir) = named.filter(|it| it.cluster_id == founder.cluster_id()) else {
        return Ok(None);
    };
    let conflict = if heir.parent != Parent::up_to(&point.timeline, point.position) {
        // With a base it is the owner, also if it died before it could record that.
        if let Some(timeline) = heir.timeline.map(|id| Timeline::new(storage, &id))
            && !timeline
                .bases()
                .map_err(|error| failure(&error))?
                .is_empty()
        {
            return Ok(None);
        }
        // The two members would refuse each other.
        format!(
            "has other data; give --timeline={} --to={} to join it, --take-over to replace it",
            heir.parent.timeline,
            position_text(heir.parent.position())
        )
    } else if heir.first_revision == first_revision
        && heir
            .has_claimant(&*storage, founder.member_id())
            .map_err(|error| failure(&error))?
    {
        // That restore was discarded, and nothing in this one's data tells the two apart.
        "made this very member; give --take-over to repeat it".to_owned()
    } else {
        return Ok(Some(heir));
    };
    let text = format!(
        "an earlier restore with this token and these members is to take the archive over, and \
         {conflict}, or another --initial-cluster-token for a copy"
    );
    Err(Failure::new(STATUS_ERROR, text))
}
