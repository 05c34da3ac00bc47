//! Resolves `--manage-membership`, `--restore-from` and `--force-new-cluster-bump-amount`.

use super::archive_url::ArchiveUrl;
use super::flags::Values;

pub(super) fn resolve(values: &Values) -> Result<bool, String> {
    if !values.bool("manage-membership") {
        return Ok(false);
    }
    // With the default list, a member that lost its disk would found a cluster alone.
    let has = |flag| values.is_set(flag) && !values.text(flag).is_empty();
    if !has("initial-cluster") || has("discovery-srv") || has("discovery-token") {
        return Err(
            "--manage-membership needs all members in --initial-cluster, and no discovery".into(),
        );
    }
    // If the flag stayed, each restart would make the other members give up their data.
    if values.bool("force-new-cluster") {
        return Err("give --force-new-cluster for one start without --manage-membership".into());
    }
    Ok(true)
}

/// Refuses the flag where it cannot act, because the cluster would start without its data.
pub(super) fn restore_from(values: &Values) -> Result<Option<ArchiveUrl>, String> {
    if !values.is_set("restore-from") {
        return Ok(None);
    }
    if !values.bool("manage-membership") {
        return Err(
            "--restore-from needs --manage-membership; without it, make each member with \
                    `quoinctl snapshot restore`"
                .into(),
        );
    }
    if !values.text("follow").is_empty() {
        return Err("--restore-from and --follow both name the first data; give one".into());
    }
    let url = values.text("restore-from").parse().map(Some);
    url.map_err(|error| format!("--restore-from: {error}"))
}

/// Refuses the flag where it cannot act, because the cluster would start empty.
pub(super) fn forbids_empty_cluster(values: &Values) -> Result<bool, String> {
    match values.bool("forbid-empty-cluster") {
        true if !values.bool("manage-membership") => Err(
            "--forbid-empty-cluster needs --manage-membership; use --initial-cluster-state=existing"
                .into(),
        ),
        forbids => Ok(forbids),
    }
}

/// Refuses the flag where it has no effect, because watchers would skip writes unnoticed.
pub(super) fn forced_revision_bump(values: &Values) -> Result<u64, String> {
    match values.unsigned("force-new-cluster-bump-amount") {
        1.. if !values.bool("force-new-cluster") => {
            Err("--force-new-cluster-bump-amount needs --force-new-cluster".into())
        }
        amount => Ok(amount),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn flags_that_could_found_a_wrong_cluster_are_refused() {
        let managed = "--manage-membership --initial-cluster=a=http://a:1";
        for (flags, text) in [
            ("--manage-membership".to_owned(), "needs all members"),
            (format!("{managed} --force-new-cluster"), "for one start"),
            (
                "--force-new-cluster-bump-amount=1".to_owned(),
                "needs --force-new-cluster",
            ),
            (
                format!("{managed} --restore-from=file:///a --follow=a:1"),
                "give one",
            ),
            (
                "--restore-from=file:///a".to_owned(),
                "needs --manage-membership",
            ),
        ] {
            let flags = Vec::from_iter(flags.split(' ').map(str::to_owned));
            let refusal = format!("{:?}", crate::config::load(&flags, &[]).err());
            assert!(refusal.contains(text), "{refusal}");
        }
    }
}
