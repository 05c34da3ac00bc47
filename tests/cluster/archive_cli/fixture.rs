//! One member that archives, and quoinctl in the folder that has the directory `archive`.

use std::{fs, path::PathBuf};

use quoin_tests::cluster::{Cluster, Options, files_under};
use quoin_tests::{http, wait};
use serde_json::Value;
use tempfile::TempDir;

use crate::client_tls::{command, finish};
use crate::support::revision;

pub(super) struct Site {
    pub(super) cluster: Cluster,
    folder: TempDir,
}

impl Site {
    pub(super) async fn start(options: Options) -> Self {
        // The name needs escapes in a URL.
        let folder = tempfile::Builder::new().prefix("100%41").tempdir().unwrap();
        let url = format!("--archive=file://{}/archive", folder.path().display());
        let options = options.flags([&url.replace('%', "%25"), "--archive-interval=100ms"]);
        let site = Self {
            cluster: Cluster::start(options).await.unwrap(),
            folder,
        };
        site.wait_archived().await;
        site
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The objects with this extension, oldest first.
    pub(super) fn objects(&self, extension: &str) -> Vec<PathBuf> {
        let mut files = files_under(&self.path("archive"));
        files.retain(|file| file.extension().is_some_and(|it| it == extension));
        files.sort();
        files
    }

    pub(super) async fn wait_archived(&self) {
        let (port, revision) = (
            self.cluster.member(0).unwrap().client_port,
            revision(&self.cluster, 0).await,
        );
        let archived = wait::until("the archive", wait::DEADLINE, async || match http::metric(
            port,
            "quoin_archive_revision",
        )
        .await
        {
            Ok(value) if value >= revision as f64 => Ok(()),
            other => Err(format!("{other:?}")),
        });
        archived.await.unwrap();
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
        self.cluster.kill_all().unwrap();
        fs::remove_dir_all(&self.cluster.member(0).unwrap().data).unwrap();
        let member = self.cluster.founding_flags(0).unwrap().join(" ");
        let (output, errors) = self.run(&format!("snapshot restore archive {member} {flags}"), 0);
        self.cluster.start_all().unwrap();
        self.cluster.wait_ready().await.unwrap();
        self.wait_archived().await;
        output + &errors
    }

    /// Returns stdout and stderr of a command that must end with `status`.
    #[track_caller]
    pub(super) fn run(&self, line: &str, status: i32) -> (String, String) {
        let mut command = command(&format!(
            "--endpoints={} --command-timeout=60s {line}",
            self.cluster.url(0)
        ));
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
