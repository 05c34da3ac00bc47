//! One member that archives, and quoinctl in the folder that has the directory `archive`.

use std::{fs, path::PathBuf, sync::Arc};

use quoin_tests::cluster::{Cluster, Options, files_under};
use quoin_tests::{http, wait};
use serde_json::Value;
use tempfile::TempDir;

use super::ownership::BUMP;
use crate::client_tls::{command, finish};
use crate::support::revision;

pub(super) struct Site {
    pub(super) cluster: Cluster,
    /// The flags that make a member use the archive.
    pub(super) flags: [String; 2],
    folder: TempDir,
}

/// Waits until the first member's metric `quoin_archive_NAME` meets `condition`, and returns it.
pub(super) async fn wait_gauge(
    cluster: &Cluster,
    name: &str,
    condition: impl Fn(i64) -> bool,
) -> i64 {
    let (port, name) = (
        cluster.member(0).unwrap().client_port,
        format!("quoin_archive_{name}"),
    );
    let reached = wait::until(&name, wait::DEADLINE, async || {
        match http::metric(port, &name).await {
            Ok(value) if condition(value as i64) => Ok(value as i64),
            other => Err(format!("{other:?}")),
        }
    });
    reached.await.unwrap()
}

impl Site {
    pub(super) async fn start(options: Options) -> Self {
        let mut site = Self::prepare(options);
        site.cluster.start_all().unwrap();
        site.cluster.wait_ready().await.unwrap();
        site.wait_archived().await;
        site
    }

    pub(super) fn prepare(options: Options) -> Self {
        // The name needs escapes in a URL.
        let folder = tempfile::Builder::new().prefix("100%41").tempdir().unwrap();
        let url = format!("--archive=file://{}/archive", folder.path().display());
        let flags = [
            url.replace('%', "%25"),
            "--archive-interval=100ms".to_owned(),
        ];
        Self {
            cluster: Cluster::prepare(options.flags(&flags)).unwrap(),
            flags,
            folder,
        }
    }

    /// The head of the oldest timeline.
    pub(super) fn head(&self) -> PathBuf {
        self.objects("json")
            .into_iter()
            .find(|it| it.ends_with("timeline.json"))
            .unwrap()
    }

    pub(super) async fn wait_logged(&mut self, text: &str) {
        let member = self.cluster.process(0).unwrap();
        member.wait_output(text, wait::DEADLINE).await.unwrap();
    }

    #[cfg(debug_assertions)]
    pub(super) async fn arm(&self, failpoint: &str, action: &str) {
        crate::every_metric::arm(&self.cluster, 0, failpoint, action).await;
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn storage(&self) -> Arc<dyn quoin_archive::Storage> {
        let url = self.flags[0].strip_prefix("--archive=").unwrap();
        quoin_archive::storage::open(&url.parse().unwrap()).unwrap()
    }

    /// The objects with this extension, oldest first.
    pub(super) fn objects(&self, extension: &str) -> Vec<PathBuf> {
        let mut files = files_under(&self.path("archive"));
        files.retain(|file| file.extension().is_some_and(|it| it == extension));
        files.sort();
        files
    }

    /// Waits for a JSON object whose path ends with `name`.
    pub(super) async fn wait_object(&self, name: &str) {
        let is_there = || self.objects("json").iter().any(|it| it.ends_with(name));
        let found = wait::until_true(name, wait::DEADLINE, is_there);
        found.await.unwrap();
    }

    pub(super) async fn wait_archived(&self) {
        let revision = revision(&self.cluster, 0).await;
        wait_gauge(&self.cluster, "revision", |it| it >= revision).await;
    }

    /// Runs commands that write, each of which gets a segment of its own.
    pub(super) async fn write(&self, lines: &[&str]) {
        for line in lines {
            self.run(line, 0);
            self.wait_archived().await;
        }
    }

    /// Destroys the member, and starts one that is restored with `flags`. Returns the output.
    pub(super) async fn restore(&mut self, flags: &str) -> String {
        self.restore_from("archive", flags).await
    }

    /// As [`Self::restore`], from an archive or a file in the folder.
    pub(super) async fn restore_from(&mut self, source: &str, flags: &str) -> String {
        self.cluster.kill_all().unwrap();
        fs::remove_dir_all(&self.cluster.member(0).unwrap().data).unwrap();
        let member = self.cluster.founding_flags(0).unwrap().join(" ");
        let (output, errors) = self.run(&format!("snapshot restore {source} {member} {flags}"), 0);
        self.cluster.start_all().unwrap();
        self.cluster.wait_ready().await.unwrap();
        self.wait_archived().await;
        output + &errors
    }

    /// Restores the archive with `--take-over` for other hosts, which are not managed or started.
    pub(super) fn claim(&self, flags: &str) -> Cluster {
        let heir = self.prepare_other(&[]);
        let member = heir.founding_flags(0).unwrap().join(" ");
        let line = format!("snapshot restore archive {member} {BUMP} --take-over {flags}");
        self.run(line.trim_end(), 0);
        heir
    }

    /// Returns stdout and stderr of a command that must end with `status`.
    #[track_caller]
    pub(super) fn run(&self, line: &str, status: i32) -> (String, String) {
        self.run_at(&self.cluster.url(0), line, status)
    }

    /// As [`Self::run`], against another member.
    #[track_caller]
    pub(super) fn run_at(&self, url: &str, line: &str, status: i32) -> (String, String) {
        let mut command = command(&format!("--endpoints={url} --command-timeout=60s {line}"));
        let (found, output, errors) = finish(command.current_dir(&self.folder), "");
        assert_eq!(found, status, "{line}\n{output}{errors}");
        (output, errors)
    }

    /// The command must end with `status`, and print `text` on stdout or stderr.
    #[track_caller]
    pub(super) fn says(&self, line: &str, status: i32, text: &str) {
        let (output, errors) = self.run(line, status);
        assert!(
            output.contains(text) || errors.contains(text),
            "{line}\n{output}{errors}"
        );
    }

    #[track_caller]
    pub(super) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -w json"), 0).0).unwrap()
    }
}
