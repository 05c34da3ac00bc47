//! The flags of etcd 3.4 to 3.6 act, are named, or are refused with advice.

use std::fs;

use super::super::no_effect::tests::named;
use super::super::{FeatureGate, LoadError, Loaded, LogLevel, load, table};

fn from_words(words: &str) -> Result<Loaded, LoadError> {
    let flags: Vec<_> = words.split(' ').map(|word| format!("--{word}")).collect();
    load(&flags, &[])
}

fn from_file(text: &str) -> Result<Loaded, LoadError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    from_words(&format!("config-file={}", file.path().display()))
}

fn refusal(loaded: Result<Loaded, LoadError>) -> String {
    match loaded {
        Err(LoadError::Refused { error, .. }) => error,
        other => panic!("{other:?}"),
    }
}

/// `no_effect_tests` holds each known flag to acting or being named, from every source.
#[test]
fn every_flag_of_each_release_is_known_and_takes_a_value_as_it_did() {
    let lines = include_str!("older_flags.txt").lines();
    let mut releases_count = 0;
    for word in lines
        .filter(|line| !line.starts_with('#'))
        .flat_map(str::split_whitespace)
    {
        if word.starts_with('[') {
            releases_count += 1;
            continue;
        }
        let flag = table::find(word.trim_end_matches('=')).unwrap_or_else(|| panic!("{word}"));
        let is_switch = matches!(flag.kind, table::Kind::Bool | table::Kind::Ignored);
        assert_eq!(is_switch, !word.ends_with('='), "{word}");
    }
    assert_eq!(releases_count, 3);
}

#[test]
fn a_renamed_flag_gives_the_configuration_of_its_successor() {
    for (old, new) in [
        (
            "experimental-initial-corrupt-check experimental-watch-progress-notify-interval=5s",
            "feature-gates=InitialCorruptCheck=true watch-progress-notify-interval=5s",
        ),
        (
            "experimental-compact-hash-check-enabled experimental-enable-lease-checkpoint=false",
            "feature-gates=CompactHashCheck=true,LeaseCheckpoint=false",
        ),
        (
            "experimental-stop-grpc-service-on-defrag feature-gates=LeaseCheckpoint=true",
            "feature-gates=StopGRPCServiceOnDefrag=true,LeaseCheckpoint=true",
        ),
        (
            "debug log-output=stdout",
            "log-level=debug log-outputs=stdout",
        ),
        ("debug=false log-level=warn", "log-level=warn"),
    ] {
        let (old, new) = (from_words(old).unwrap(), from_words(new).unwrap());
        assert_eq!(format!("{:?}", old.config), format!("{:?}", new.config));
        assert!(named(&old.notices).is_empty(), "{:?}", old.notices);
    }
}

#[test]
fn a_successor_wins_and_the_old_flag_is_named() {
    let Loaded { config, notices } = from_words(
        "log-level=warn debug feature-gates=InitialCorruptCheck=false \
         experimental-initial-corrupt-check compaction-batch-limit=5 \
         experimental-compaction-batch-limit=6",
    )
    .unwrap();
    assert_eq!(config.logs.level, LogLevel::Warn);
    assert!(
        !config
            .feature_gates
            .is_enabled(FeatureGate::InitialCorruptCheck)
    );
    assert_eq!(config.compaction_batch_limit, 5);
    let old = [
        "debug",
        "experimental-compaction-batch-limit",
        "experimental-initial-corrupt-check",
    ];
    assert_eq!(named(&notices), old);
}

#[test]
fn the_spelled_out_defaults_of_3_4_are_named_in_one_warning() {
    let words = "discovery= discovery-fallback=proxy enable-v2=false logger=capnslog proxy=off";
    let names = ["discovery-fallback", "enable-v2", "logger", "proxy"];
    assert_eq!(named(&from_words(words).unwrap().notices), names);
    let text = "discovery:\ndiscovery-fallback: proxy\nenable-v2: true\nlogger: capnslog\n\
                proxy: off\ndebug: false";
    assert_eq!(named(&from_file(text).unwrap().notices), names);
}

#[test]
fn the_v2_proxy_is_refused_from_each_source() {
    for value in ["on", "readonly"] {
        for loaded in [
            from_words(&format!("proxy={value}")),
            load(&[], &[("ETCD_PROXY".to_owned(), value.to_owned())]),
            from_file(&format!("proxy: {value}")),
        ] {
            assert!(refusal(loaded).contains("quoin gateway start"));
        }
    }
}

#[test]
fn v2_discovery_is_refused_until_there_is_a_log() {
    let data = tempfile::tempdir().unwrap();
    let words = format!(
        "discovery=https://a.example/token data-dir={}",
        data.path().display()
    );
    let wal = data.path().join("member/wal");
    fs::create_dir_all(&wal).unwrap();
    assert!(refusal(from_words(&words)).contains("--initial-cluster"));
    let staged = data.path().join("quoin.adopting/member");
    fs::create_dir_all(&staged).unwrap();
    assert_eq!(named(&from_words(&words).unwrap().notices), ["discovery"]);
    fs::remove_dir(staged).unwrap();
    fs::write(wal.join("0.wal"), "").unwrap();
    assert_eq!(named(&from_words(&words).unwrap().notices), ["discovery"]);
}
