//! One run and images of it, judged.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use quoin_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quoin_server::encryption::KeyFile;
use quoin_tests::{
    cluster::{Cluster, refused},
    interpose::trace::{Event, Record},
};

use super::{
    disk::Disk,
    judge::Judge,
    loss::Loss,
    plaintext,
    run::{Plan, Run},
    truth::Truth,
    violation::{Kind, Violation, Wrong},
};
use crate::{Error, KEPT_FOLDER, Result, simulation::random::Random};

/// What a round is made of.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Decides what clients send, what happens to members, and what power takes.
    pub seed: u64,
    /// `sled` or `redb`.
    pub engine: String,
    /// Members that lose power together.
    pub members_count: usize,
    /// Images to be judged: moments of the run, each with all its members.
    pub images_count: u64,
    /// One image of so many is started for real as well.
    pub started_every: u64,
    /// Things that happen beside the load.
    pub steps_count: u64,
    /// Members run with a key file, and must write no key or value in plain text.
    pub encrypted: bool,
    /// Further flags of the members.
    pub flags: Vec<String>,
    /// Part of the paths whose syncs are forgotten, to see that it is seen; empty:
    /// none.
    pub forgotten: String,
    /// Stops at the first violation of one of these kinds.
    pub sought: &'static [Kind],
    /// Folder for images with violations.
    pub output: PathBuf,
}

/// What a round came to.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Images judged.
    pub images_count: u64,
    /// Of these, started for real.
    pub started_count: u64,
    /// Images with something wrong, and what.
    pub violations: Vec<Violation>,
    /// Records in the trace.
    pub records_count: u64,
    /// Acknowledged writes.
    pub acknowledged_count: u64,
    /// Writes in the trace that contain a known key or value in plain text.
    pub plain_writes_count: usize,
    /// Time for the run.
    pub run_time: Duration,
    /// Time for the images.
    pub images_time: Duration,
}

impl Settings {
    /// An engine with one member, without further flags.
    #[must_use]
    pub fn new(engine: &str, seed: u64) -> Self {
        Self {
            seed,
            engine: engine.to_owned(),
            members_count: 1,
            images_count: 100,
            started_every: 25,
            steps_count: 12,
            encrypted: false,
            flags: Vec::new(),
            forgotten: String::new(),
            sought: &[],
            output: PathBuf::from(KEPT_FOLDER),
        }
    }
}

/// Runs members as `settings` say and judges images of their disks.
///
/// # Errors
/// The run itself failed, or its trace is not complete.
pub async fn run(settings: &Settings) -> Result<Outcome> {
    let plan = Plan {
        seed: settings.seed,
        engine: settings.engine.clone(),
        members_count: settings.members_count,
        encrypted: settings.encrypted,
        flags: settings.flags.clone(),
        steps_count: settings.steps_count,
    };
    let memory = Path::new(MEMORY);
    let place = match memory.is_dir() {
        true => memory.to_owned(),
        false => std::env::temp_dir(),
    };
    let started = Instant::now();
    let run = Run::record(&plan, &place).await?;
    let run_time = started.elapsed();
    check_complete(&run)?;
    let plain_writes = plaintext::writes(&run.records, &run.truth)?;
    let leak = plain_writes.first().filter(|_| settings.encrypted);
    let leak = leak.map(|position| Violation {
        place: format!("record {position}"),
        wrong: vec![Kind::Plaintext.because("a key or value was written in plain text")],
    });
    let key = run.cluster.key_file().map(KeyFile::read).transpose();
    let key = key.map_err(|error| Error::malformed("key file", error.to_string()))?;
    let folder = tempfile::Builder::new()
        .prefix("quoin-images-")
        .tempdir_in(&place);
    let folder = folder.map_err(Error::io("folder of images"))?;
    let started = Instant::now();
    let mut images = Images {
        settings,
        random: Random::new(settings.seed ^ IMAGES),
        disks: (0..settings.members_count)
            .map(|_| Disk::new(&settings.forgotten))
            .collect(),
        judge: Judge::new(&run.truth, key),
        truth: &run.truth,
        cluster: run.cluster,
        folders: (0..settings.members_count)
            .map(|member| folder.path().join(format!("m{member}")))
            .collect(),
        acknowledged: 0,
        outcome: Outcome {
            violations: leak.into_iter().collect(),
            records_count: run.records.len() as u64,
            plain_writes_count: plain_writes.len(),
            run_time,
            ..Outcome::default()
        },
    };
    images.go_through(&run.records).await?;
    images.outcome.images_time = started.elapsed();
    Ok(images.outcome)
}

/// Images in the making.
#[derive(Debug)]
struct Images<'a> {
    settings: &'a Settings,
    random: Random,
    disks: Vec<Disk>,
    judge: Judge<'a>,
    truth: &'a Truth,
    cluster: Cluster,
    /// Where the image of each member is written.
    folders: Vec<PathBuf>,
    /// Newest revision that a client knows of here.
    acknowledged: i64,
    outcome: Outcome,
}

impl Images<'_> {
    async fn go_through(&mut self, records: &[Record]) -> Result<()> {
        let mut points = points(records, self.settings.images_count, &mut self.random);
        points.reverse();
        for (record, position) in records.iter().zip(0_u64..) {
            while points.last() == Some(&position) {
                points.pop();
                self.look(position).await?;
                let mut violations = self.outcome.violations.iter();
                if violations.any(|violation| violation.is_of(self.settings.sought)) {
                    return Ok(());
                }
            }
            self.apply(record)?;
        }
        Ok(())
    }

    fn apply(&mut self, record: &Record) -> Result<()> {
        if let Event::Mark { first, .. } = record.event {
            self.acknowledged = self.acknowledged.max(first.cast_signed());
            self.outcome.acknowledged_count += 1;
        }
        apply(&mut self.disks, record)
    }

    /// Takes the power away before the record `position`.
    async fn look(&mut self, position: u64) -> Result<()> {
        let chance = self.random.fork();
        let loss = self.write(&mut chance.clone())?;
        let folders: Vec<&Path> = self.folders.iter().map(PathBuf::as_path).collect();
        let mut wrong = self.judge.judge(&folders, self.acknowledged);
        self.outcome.images_count += 1;
        let is_started = self
            .outcome
            .images_count
            .is_multiple_of(self.settings.started_every.max(1))
            || self.acknowledged == 0 && self.random.chance(200);
        if wrong.is_empty() && is_started {
            self.write(&mut chance.clone())?;
            self.outcome.started_count += 1;
            if let Err(error) = self.start().await {
                wrong.push(Kind::Started.because(format!("started: {error}")));
            }
        }
        if !wrong.is_empty() {
            self.keep(position, loss, &mut chance.clone(), wrong)?;
        }
        Ok(())
    }

    fn write(&self, random: &mut Random) -> Result<Loss> {
        let loss = Loss::choose(random);
        for (disk, folder) in self.disks.iter().zip(&self.folders) {
            disk.after(&loss, random).write(folder)?;
        }
        Ok(loss)
    }

    /// Starts the members on the images, and asks them for everything acknowledged.
    async fn start(&mut self) -> Result<()> {
        for (folder, position) in self.folders.iter().zip(0..) {
            let data = self.cluster.member(position)?.data.clone();
            if data.exists() {
                fs::remove_dir_all(&data).map_err(Error::io("remove a data directory"))?;
            }
            let image = folder.join("data");
            if image.exists() {
                fs::rename(image, &data).map_err(Error::io("move an image"))?;
            }
        }
        self.cluster.start_all()?;
        let answer = self.ask().await;
        self.cluster.kill_all()?;
        answer
    }

    async fn ask(&mut self) -> Result<()> {
        self.cluster.wait_ready().await?;
        let revision = self.acknowledged;
        let request = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            ..RangeRequest::default()
        };
        let client = self.cluster.kv(0)?.max_decoding_message_size(usize::MAX);
        let read = async |request: RangeRequest| -> Result<RangeResponse> {
            let mut client = client.clone();
            let reply = client.range(request).await.map_err(refused("range"))?;
            Ok(reply.into_inner())
        };
        let reply = read(request.clone()).await?;
        let newest = reply.header.as_ref().map_or(0, |header| header.revision);
        if newest < revision {
            let lost = format!("revision {revision} was acknowledged, the newest is {newest}");
            return Err(Error::malformed("image", lost));
        }
        // A log of several members may end with what nobody was told.
        let is_known = self.settings.members_count == 1;
        let difference = match is_known {
            true => self.truth.difference(newest, reply.kvs),
            false if revision == 0 => None,
            false => {
                let request = RangeRequest {
                    revision,
                    ..request
                };
                match read(request).await {
                    Ok(reply) => self.truth.difference(revision, reply.kvs),
                    // It may have been compacted since.
                    Err(Error::Refused {
                        code: tonic::Code::OutOfRange,
                        ..
                    }) => None,
                    Err(error) => return Err(error),
                }
            }
        };
        match difference {
            Some(difference) => Err(Error::malformed("image", difference)),
            None => Ok(()),
        }
    }

    /// Writes the image once more, for a person to look at.
    fn keep(
        &mut self,
        position: u64,
        loss: Loss,
        random: &mut Random,
        wrong: Vec<Wrong>,
    ) -> Result<()> {
        let Settings { engine, seed, .. } = self.settings;
        let name = format!("power-loss-{engine}-{seed}-{position}");
        let folder = self.settings.output.join(name);
        let is_kept = self.outcome.violations.len() < KEPT_MAX;
        let place = match is_kept {
            true => folder.display().to_string(),
            false => format!("record {position}"),
        };
        let violation = Violation { place, wrong };
        let text = violation.text();
        self.outcome.violations.push(violation);
        if !is_kept {
            return Ok(());
        }
        let _loss = Loss::choose(random);
        for (disk, member) in self.disks.iter().zip(0..) {
            let image = disk.after(&loss, random);
            image.write(&folder.join(format!("m{member}")))?;
        }
        let mut flag = "";
        if let Some(key_file) = self.cluster.key_file() {
            fs::copy(key_file, folder.join("members.key")).map_err(Error::io("keep the key"))?;
            flag = " --encrypted";
        }
        let what = format!(
            "{text}\n\nbefore record {position}, revision {} acknowledged, {loss:?}\n\
             again, with other timing: faults power-loss --engine {engine} --from {seed} \
             --images {} --members {}{flag}\n",
            self.acknowledged, self.settings.images_count, self.settings.members_count
        );
        fs::write(folder.join("README"), what).map_err(Error::io("describe an image"))
    }
}

/// Goes on by one record on the disk of its member.
fn apply(disks: &mut [Disk], record: &Record) -> Result<()> {
    if matches!(record.event, Event::Mark { .. }) {
        return Ok(());
    }
    let disk = usize::from(record.tag).checked_sub(1);
    let disk = disk.and_then(|position| disks.get_mut(position));
    let disk = disk.ok_or_else(|| Error::malformed("trace", "a member that is not known"))?;
    disk.apply(&record.event)
}

/// Whatever the members did to their files is in the trace: with nothing lost, the
/// disks are what was found when they had ended.
fn check_complete(run: &Run) -> Result<()> {
    let members = 0..run.cluster.members_count();
    let mut disks: Vec<Disk> = members.clone().map(|_| Disk::default()).collect();
    run.records
        .iter()
        .try_for_each(|record| apply(&mut disks, record))?;
    for (disk, position) in disks.iter().zip(members) {
        let data = &run.cluster.member(position)?.data;
        let differences = disk.differences(data.parent().unwrap_or(data));
        if let Some(difference) = differences.first() {
            let text = format!("is not complete: {difference}");
            return Err(Error::malformed("trace", text));
        }
    }
    Ok(())
}

/// Moments of a run, ascending: half of them anywhere, half of them where names change
/// or a sync is under way.
fn points(records: &[Record], count: u64, random: &mut Random) -> Vec<u64> {
    let is_turn =
        |record: &Record| !matches!(record.event, Event::Write { .. } | Event::Mark { .. });
    let turns: Vec<u64> = records
        .iter()
        .zip(0..)
        .filter(|(record, _)| is_turn(record))
        .map(|(_, position)| position)
        .collect();
    let any = |random: &mut Random| random.below(records.len() as u64);
    let mut points: Vec<u64> = (0..count)
        .map(|_| match random.chance(500) {
            true => random.pick(&turns).unwrap_or(0),
            false => any(random),
        })
        .collect();
    points.sort_unstable();
    points
}

/// A directory in memory.
const MEMORY: &str = "/dev/shm";
/// Images of one round that are kept.
const KEPT_MAX: usize = 5;
/// Makes the chance of images another one than that of clients.
const IMAGES: u64 = 0x1a6e;
