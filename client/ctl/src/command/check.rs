//! check perf, check datascale: a load of puts below a prefix, which is deleted afterwards.
//!
//! Loads, limits and verdicts are etcdctl's, because scripts match them. Source: observed, 3.7.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quoin_client::proto::etcdserverpb::DefragmentRequest;
use quoin_client::{Client, Config, Delete, Get, Put};
use tokio::time::Instant;

use crate::connect::{self, Patience};
use crate::diagnosis::http_get;
use crate::failure::{Failure, STATUS_ERROR, STATUS_FEATURE, STATUS_INPUT, describe};
use crate::flags::Flags;
use crate::output::write;
use crate::progress::{Progress, Unit};
use crate::stop::Stop;

/// What is written.
#[derive(Clone, Copy, Debug)]
struct Load {
    puts_count: u64,
    writers_count: usize,
    /// Puts per second, and for how long; `None` writes all puts as fast as possible.
    pace: Option<(u64, Duration)>,
    key_bytes: usize,
    value_bytes: usize,
}

/// What came of it.
#[derive(Debug, Default)]
struct Outcome {
    /// Of the puts that succeeded, in seconds.
    latencies: Vec<f64>,
    /// Failed puts by error text.
    errors: BTreeMap<String, u64>,
    elapsed: Duration,
}

pub(super) async fn run(verb: &str, flags: Flags<'_>) -> Result<(), Failure> {
    let load = Load::read(verb, flags)?;
    let mut config = connect::config(flags, Patience::Short)?;
    if load.pace.is_none() {
        config.endpoints.truncate(1);
    }
    let client = connect::logged_in(flags, config.clone()).await?;
    let prefix = flags.text("prefix");
    let (compacts, defragments) = (flags.switch("auto-compact")?, flags.switch("auto-defrag")?);
    if prefix.is_empty() {
        return Err(Failure::arguments(
            "--prefix must not be empty: its keys are deleted",
        ));
    }
    if client
        .get(Get::from(prefix).for_prefix().count_only())
        .await?
        .count
        > 0
    {
        let advice = format!("Delete with 'quoinctl del --prefix {prefix}' first");
        let text = format!("prefix {prefix:?} has keys. {advice}");
        return Err(Failure::new(STATUS_INPUT, text));
    }
    let mut stop = Stop::new()?;
    let verdict = tokio::select! {
        verdict = measure(flags, &client, load) => verdict,
        () = stop.asked() => Err(Failure::new(STATUS_ERROR, "context canceled")),
    };
    // Deleting millions of keys takes longer than a short command may.
    let config = Config {
        request_timeout: Some(CLEANUP_LIMIT),
        ..config
    };
    let cleanup = clean_up(
        connect::build(flags, config)?,
        prefix,
        compacts,
        defragments,
    );
    let printed = verdict.and_then(|(text, has_passed)| {
        write(text.as_bytes())?;
        has_passed
            .then_some(())
            .ok_or(Failure::new(STATUS_ERROR, ""))
    });
    tokio::select! {
        cleaned = cleanup => cleaned.and(printed),
        () = stop.asked() => {
            Err(Failure::new(STATUS_ERROR, format!("keys may be left below {prefix}")))
        }
    }
}

/// Returns the report, and whether the check has passed.
async fn measure(flags: Flags<'_>, client: &Client, load: Load) -> Result<(String, bool), Failure> {
    let prefix = flags.text("prefix");
    if let Some((rate, _)) = load.pace {
        return Ok(load.write(client, prefix).await?.judge(rate));
    }
    let url = match flags.text("metrics-url") {
        "" => client.endpoints().next().unwrap_or_default(),
        given => given,
    };
    let before = resident_bytes(url).await?;
    let outcome = load.write(client, prefix).await?;
    if !outcome.errors.is_empty() {
        return Ok((outcome.error_lines(), false));
    }
    let megabytes = (resident_bytes(url).await? - before).max(0.0) / (1024.0 * 1024.0);
    Ok((
        format!("PASS: Approximate system memory used : {megabytes:.2} MB.\n"),
        true,
    ))
}

async fn clean_up(
    client: Client,
    prefix: &str,
    compacts: bool,
    defragments: bool,
) -> Result<(), Failure> {
    let deleted = client.delete(Delete::from(prefix).for_prefix()).await;
    let deleted = deleted.map_err(|error| Failure::within("cannot delete the keys", &error))?;
    if compacts {
        let revision = deleted.header.map_or(0, |header| header.revision);
        client.compact(revision, true).await?;
        write(format!("Compacted with revision {revision}\n").as_bytes())?;
    }
    for endpoint in client.endpoints().filter(|_| defragments) {
        let member = client.with_endpoints([endpoint])?;
        member.defragment(DefragmentRequest {}).await?;
        write(format!("Defragmented {endpoint:?}\n").as_bytes())?;
    }
    Ok(())
}

async fn resident_bytes(url: &str) -> Result<f64, Failure> {
    let name = "process_resident_memory_bytes ";
    let metrics = tokio::time::timeout(METRICS_LIMIT, http_get(url, "/metrics", METRICS_BYTES_MAX));
    let metrics = metrics.await.ok().and_then(Result::ok).unwrap_or_default();
    let value = metrics
        .lines()
        .find_map(|line| line.strip_prefix(name)?.parse().ok());
    value.ok_or_else(|| {
        let advice = "give one of the member's http:// --listen-metrics-urls as --metrics-url";
        let text = format!("cannot read {name}from {url} over plain HTTP; {advice}");
        Failure::new(STATUS_ERROR, text)
    })
}

impl Load {
    fn read(verb: &str, flags: Flags<'_>) -> Result<Self, Failure> {
        let (writers_count, rate, keys_count) = match flags.text("load") {
            "s" | "small" => (50, 150, 10_000),
            "m" | "medium" => (200, 1000, 100_000),
            "l" | "large" => (500, 8000, 1_000_000),
            "xl" | "xLarge" => (1000, 15_000, 3_000_000),
            other => {
                let text = format!("unknown load option {other}: use s, m, l or xl");
                return Err(Failure::new(STATUS_FEATURE, text));
            }
        };
        if verb == "datascale" {
            return Ok(Self {
                puts_count: keys_count,
                writers_count,
                pace: None,
                key_bytes: 512,
                value_bytes: 512,
            });
        }
        let seconds = flags.global_duration("duration")?.as_secs();
        if !(1..=3600).contains(&seconds) {
            return Err(Failure::arguments("--duration must be between 1s and 1h"));
        }
        Ok(Self {
            puts_count: rate * seconds,
            writers_count,
            pace: Some((rate, Duration::from_secs(seconds))),
            key_bytes: 256,
            value_bytes: 1024,
        })
    }

    async fn write(self, client: &Client, prefix: &str) -> Result<Outcome, Failure> {
        let connect = |_| client.with_endpoints(client.endpoints());
        let clients = (0..self.writers_count.min(CONNECTIONS_COUNT_MAX)).map(connect);
        let clients = clients.collect::<Result<Vec<_>, _>>()?;
        let value = Bytes::from(vec![b'v'; self.value_bytes]);
        let (progress, started) = (Progress::start("writing"), Instant::now());
        let (next, outcome) = (Cell::new(0), RefCell::new(Outcome::default()));
        let writer = async |client: &Client| {
            while next.get() < self.puts_count {
                let number = next.replace(next.get() + 1);
                if let Some((rate, duration)) = self.pace {
                    if started.elapsed() >= duration {
                        return;
                    }
                    let due = Duration::from_micros(number * 1_000_000 / rate);
                    tokio::time::sleep_until(started + due).await;
                }
                // Multiplying by an odd number scatters the keys, and repeats none.
                let scattered = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
                let key = format!("{prefix}{scattered:0width$x}", width = self.key_bytes);
                let sent = Instant::now();
                let result = client.put(Put::new(key, value.clone())).await;
                let mut outcome = outcome.borrow_mut();
                match result {
                    Ok(_) => outcome.latencies.push(sent.elapsed().as_secs_f64()),
                    Err(error) => {
                        *outcome.errors.entry(describe(&error)).or_default() += 1;
                        // The check has failed; do not wait for every remaining put to time out.
                        next.set(self.puts_count);
                    }
                }
                progress.set(outcome.latencies.len() as u64, self.puts_count, Unit::Keys);
            }
        };
        join_all(clients.iter().cycle().take(self.writers_count).map(writer)).await;
        let elapsed = started.elapsed();
        Ok(Outcome {
            elapsed,
            ..outcome.into_inner()
        })
    }
}

impl Outcome {
    /// Returns the report, and whether the cluster keeps up with `rate`.
    fn judge(&self, rate: u64) -> (String, bool) {
        let count = self.latencies.len() as f64;
        let throughput = count / self.elapsed.as_secs_f64();
        let slowest = self.latencies.iter().copied().fold(0.0, f64::max);
        let mean = self.latencies.iter().sum::<f64>() / count.max(1.0);
        let squares = self
            .latencies
            .iter()
            .map(|latency| (latency - mean).powi(2));
        let deviation = (squares.sum::<f64>() / count.max(1.0)).sqrt().abs();
        let passes = [
            throughput > 0.9 * rate as f64,
            slowest <= 0.5,
            deviation <= 0.1,
        ];
        let has_passed = self.errors.is_empty() && !passes.contains(&false);
        let pick = |passes: bool, good, bad| if passes { good } else { bad };
        let text = format!(
            "{}{} {throughput:.0} writes/s\n{} {slowest:.6}s\n{} {deviation:.6}s\n{}\n",
            self.error_lines(),
            pick(
                passes[0],
                "PASS: Throughput is",
                "FAIL: Throughput too low:"
            ),
            pick(
                passes[1],
                "PASS: Slowest request took",
                "Slowest request took too long:"
            ),
            pick(passes[2], "PASS: Stddev is", "Stddev too high:"),
            pick(has_passed, "PASS", "FAIL"),
        );
        (text, has_passed)
    }

    fn error_lines(&self) -> String {
        let lines = self.errors.iter();
        let lines = lines.map(|(text, count)| format!("FAIL: ERROR({text}) -> {count}\n"));
        lines.collect()
    }
}

/// Writers share connections beyond this, to stay below the usual limit of 1,024 open files.
const CONNECTIONS_COUNT_MAX: usize = 250;
const CLEANUP_LIMIT: Duration = Duration::from_secs(600);
const METRICS_LIMIT: Duration = Duration::from_secs(10);
const METRICS_BYTES_MAX: u64 = 16 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_alone_fails_the_check() {
        let judge = |latencies: Vec<f64>| {
            let outcome = Outcome {
                latencies,
                elapsed: Duration::from_secs(1),
                ..Outcome::default()
            };
            outcome.judge(100)
        };
        let passed = "PASS: Throughput is 91 writes/s\nPASS: Slowest request took 0.250000s\n\
                      PASS: Stddev is 0.000000s\nPASS\n";
        assert_eq!(judge(vec![0.25; 91]), (passed.to_owned(), true));
        for (latencies, line) in [
            (vec![0.25; 90], "FAIL: Throughput too low: 90 writes/s"),
            (vec![0.75; 100], "Slowest request took too long: 0.750000s"),
            ([0.0, 0.5].repeat(50), "Stddev too high: 0.250000s"),
        ] {
            let (text, has_passed) = judge(latencies);
            assert!(!has_passed && text.contains(line), "{text}");
        }
    }
}
