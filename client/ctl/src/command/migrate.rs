//! migrate: takes etcdutl's command line and says what to do instead.
//!
//! It always fails, so that a runbook does not go on to start an older etcd on unchanged data.

use crate::failure::{Failure, STATUS_ERROR, STATUS_FEATURE};
use crate::flags::{Flags, USAGE};

pub(super) fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let missing = ["data-dir", "target-version"].into_iter();
    let missing: Vec<_> = missing.filter(|name| !flags.is_given(name)).collect();
    if !missing.is_empty() {
        let names = missing.join("\", \"");
        let text = format!("required flag(s) \"{names}\" not set{USAGE}");
        return Err(Failure::new(STATUS_ERROR, text));
    }
    let directory = flags.text("data-dir");
    let text =
        format!("Quoin has no storage versions to migrate between; {directory} is unchanged");
    let mut failure = Failure::new(STATUS_FEATURE, text);
    failure.diagnosis = INSTEAD.to_owned();
    Err(failure)
}

const INSTEAD: &str = "\
    Next: to upgrade Quoin, start the new build on the same directory\n\
    Next: to migrate from etcd online, start 'quoin --follow' and see 'quoinctl move --help'\n\
    Next: to migrate offline, see 'quoinctl import --help', or start 'quoin --adopt-etcd-data'\n\
    Next: to move to etcd, run 'quoinctl export --to-etcd' and then 'etcdutl snapshot restore'\n\
    Next: to change the version of a directory of etcd, use etcd's own 'etcdutl migrate'";

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    #[tokio::test]
    async fn migrate_takes_the_flags_of_etcdutl_and_fails_with_advice() {
        let failure = async |line: &str| {
            let matches = crate::verbs::read(line.split(' ').map(OsString::from));
            let matches = matches.unwrap().unwrap();
            crate::command::run(&matches).await.unwrap_err()
        };
        let line = "quoinctl migrate --data-dir d --target-version=3.6 --force --timeout=1s";
        let refused = failure(line).await;
        assert_eq!(refused.status, STATUS_FEATURE);
        assert!(refused.diagnosis.contains("export --to-etcd"));
        let incomplete = failure("quoinctl migrate --data-dir=d").await;
        assert_eq!(incomplete.status, STATUS_ERROR);
        assert!(incomplete.text.contains("\"target-version\" not set"));
    }
}
