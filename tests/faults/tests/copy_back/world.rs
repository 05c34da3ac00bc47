//! The state of one run: its archive, its hosts, their discarded volumes, and production's keys.
//! The operator's commands are here too.

use std::{fs, path::PathBuf, process::Command, thread};

use quoin_tests::binaries;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tempfile::TempDir;

use crate::host::{Host, Keys};

pub(crate) struct World {
    pub(crate) random: StdRng,
    /// The keys of production.
    pub(crate) wanted: Keys,
    /// The timeline of production.
    pub(crate) timeline: String,
    /// The data directories that were taken from production's hosts.
    volumes: Vec<Volume>,
    /// The last one is in use.
    hosts: Vec<Host>,
    /// The error of the present hosts' clocks, in minutes.
    clock: i64,
    names_count: u32,
    restores_count: u32,
    story: Vec<String>,
    folder: TempDir,
}

#[derive(Clone)]
struct Volume {
    /// Its place before.
    data: PathBuf,
    token: String,
    path: PathBuf,
}

/// What an aftermath changes, besides the archive.
pub(crate) struct Past {
    wanted: Keys,
    volumes_count: usize,
    restores_count: u32,
    story_length: usize,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let prefix = format!("quoin-copy-back-{seed}-");
        let folder = TempDir::with_prefix(prefix).unwrap();
        Self {
            random: StdRng::seed_from_u64(seed),
            wanted: Keys::new(),
            timeline: String::new(),
            volumes: Vec::new(),
            hosts: vec![Host::new(&folder.path().join("archive"))],
            clock: 0,
            names_count: 0,
            restores_count: 0,
            story: vec![format!("seed {seed}")],
            folder,
        }
    }

    pub(crate) fn save(&self) -> Past {
        Past {
            wanted: self.wanted.clone(),
            volumes_count: self.volumes.len(),
            restores_count: self.restores_count,
            story_length: self.story.len(),
        }
    }

    pub(crate) fn return_to(&mut self, past: &Past) {
        self.lose_volume();
        self.wanted.clone_from(&past.wanted);
        self.volumes.truncate(past.volumes_count);
        self.restores_count = past.restores_count;
        self.story.truncate(past.story_length);
        self.tell(format!("the clock is off by {} minutes", self.clock));
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn host(&mut self) -> &mut Host {
        self.hosts.last_mut().unwrap()
    }

    /// Adds to the report of a failure.
    pub(crate) fn tell(&mut self, event: impl Into<String>) {
        self.story.push(event.into());
    }

    pub(crate) fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all.choose(&mut self.random).unwrap().clone()
    }

    pub(crate) fn new_name(&mut self, kind: &str) -> String {
        self.names_count += 1;
        format!("{kind}-{}", self.names_count)
    }

    /// In the order of their names.
    pub(crate) fn timelines(&self) -> Vec<String> {
        let entries = fs::read_dir(self.path("archive")).into_iter().flatten();
        let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
        let mut ids = Vec::from_iter(names.filter(|it| it.starts_with(|c: char| c.is_numeric())));
        ids.sort();
        ids
    }

    /// Further hosts with the same clock. They are in use until [`Self::go_back`].
    pub(crate) fn go_elsewhere(&mut self) {
        let host = Host::new(&self.path("archive"));
        host.shift_clock(self.clock);
        self.hosts.push(host);
    }

    /// Swaps the hosts in use with those that were in use before.
    pub(crate) fn go_back(&mut self) {
        let last = self.hosts.len() - 1;
        self.hosts.swap(last - 1, last);
    }

    /// Kills the member and takes its volume away. The next machine may have a wrong clock.
    pub(crate) fn lose_volume(&mut self) {
        let name = self.new_name("volume");
        let path = self.path(&name);
        let host = self.host();
        host.kill();
        let (data, token) = (host.data().to_owned(), host.token.clone());
        if data.exists() {
            fs::rename(&data, &path).unwrap();
            self.tell(format!("  {name} is taken out"));
            self.volumes.push(Volume { data, token, path });
        }
        if self.random.random_ratio(1, 8) {
            self.clock = self.pick(&[-10, 0, 30]);
            self.hosts.iter().for_each(|it| it.shift_clock(self.clock));
            self.tell(format!("  the clock is off by {} minutes", self.clock));
        }
    }

    /// Puts a copy of one of the [`Self::volumes`] back into its host, and uses that.
    pub(crate) fn mount_old_volume(&mut self) {
        let volume = self.volumes.choose(&mut self.random).unwrap().clone();
        self.tell(format!("  {}", volume.path.file_name().unwrap().display()));
        self.lose_volume();
        let place = self.hosts.iter().position(|it| it.data() == volume.data);
        let host = self.hosts.remove(place.unwrap());
        self.hosts.push(host);
        self.host().token = volume.token;
        let _ = fs::remove_dir_all(&volume.data);
        let mut copy = Command::new("cp");
        let copied = copy.arg("-a").args([volume.path, volume.data]).status();
        assert!(copied.unwrap().success());
    }

    /// [`Self::restore`] after [`Self::lose_volume`].
    pub(crate) fn replace(&mut self, arguments: &str) -> bool {
        self.lose_volume();
        self.restore(arguments)
    }

    /// Makes the member anew from a file or the archive, with the old token or another.
    pub(crate) fn restore(&mut self, arguments: &str) -> bool {
        if self.random.random() {
            self.host().token = self.new_name("token");
        }
        // Each bump passes the sum of all earlier ones.
        self.restores_count += 1;
        let bump = 10_000_000_000_u64 << self.restores_count;
        let member = self.host().founding_flags();
        let bump = format!("--bump-revision={bump} --mark-compacted");
        self.quoinctl(&format!("snapshot restore {arguments} {member} {bump}"))
    }

    /// Makes the member anew from its own volume.
    pub(crate) fn recover(&mut self) {
        self.lose_volume();
        let volume = self.volumes.last().unwrap().path.display().to_string();
        let member = self.host().founding_flags();
        let is_known = |it: &&str| !it.starts_with("--initial-cluster");
        let member = Vec::from_iter(member.split(' ').filter(is_known)).join(" ");
        assert!(self.quoinctl(&format!("recover --apply {volume} {member}")));
    }

    pub(crate) fn take_over(&mut self, timeline: &str) -> bool {
        self.quoinctl(&format!("archive take-over archive --timeline={timeline}"))
    }

    /// Whether the command has succeeded.
    pub(crate) fn quoinctl(&mut self, line: &str) -> bool {
        let mut command = Command::new(binaries::quoinctl().unwrap());
        let command = command.args(line.split(' ')).current_dir(&self.folder);
        let output = command.output().unwrap();
        let shown = line.split(" --name").next().unwrap();
        self.tell(format!("  quoinctl {shown}: {}", output.status));
        let said = String::from_utf8_lossy(&output.stderr);
        let is_news = |it: &&str| it.starts_with("Warning") || it.starts_with("Error");
        let news = said.lines().filter(is_news).map(|it| format!("    {it}"));
        self.story.extend(news);
        output.status.success()
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if thread::panicking() {
            self.folder.disable_cleanup(true);
            let log = self.hosts.iter().map(Host::log).collect::<String>();
            let _ = fs::write(self.path("members.log"), log);
            let kept = self.folder.path().display();
            eprintln!("{}\nthe files are in {kept}", self.story.join("\n"));
        }
    }
}
