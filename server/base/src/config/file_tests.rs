//! Configuration files as etcd 3.7.3 reads them; the expected values are those that it logs.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::super::flags::Values;
use super::super::no_effect::tests::named;
use super::super::{
    AuthToken, AutoCompaction, LoadError, Loaded, LogFormat, LogLevel, LogOutput, Quota, load,
};

fn parse(text: &str) -> Result<Values, String> {
    super::parse(text.as_bytes(), &mut Vec::new())
}

fn loaded(text: impl AsRef<[u8]>) -> Result<Loaded, LoadError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    load(&[format!("--config-file={}", file.path().display())], &[])
}

#[test]
fn keys_are_flags_and_durations_are_nanoseconds() {
    let text = "name: m1\nsnapshot-count: 5\npre-vote: false\nunknown: 1\ndata-dir:\n\
                log-outputs: [stderr, stdout]\nwatch-progress-notify-interval: 1000000000\n";
    let values = parse(text).unwrap();
    assert_eq!(values.text("name"), "m1");
    assert_eq!(values.unsigned("snapshot-count"), 5);
    assert!(!values.bool("pre-vote"));
    assert!(!values.is_set("data-dir"));
    assert_eq!(values.text("log-outputs"), "stderr,stdout");
    let interval = values.duration("watch-progress-notify-interval");
    assert_eq!(interval.as_secs(), 1);
}

#[test]
fn the_value_that_wins_is_etcds_and_a_lost_one_is_named() {
    for (text, name, lost) in [
        ("NAME: a", "a", ""),
        ("name: b\nName: a", "b", "name"),
        ("NAME: b\nName: a", "a", "name"),
        ("name: a\nname: b", "b", "name"),
        ("name: a\nname:", "default", "name"),
        ("Name: a\nname:", "a", ""),
        ("<<: {name: a}\nname: b", "b", ""),
        ("name: a\n<<: {name: b}", "b", "name"),
        ("<<: [{name: a}, {name: b}]", "a", ""),
        ("x: &x {name: a}\nz: &z {<<: *x}\n<<: *z", "a", "x,z"),
        ("name: a\n---\nname: b", "a", "---"),
        ("---\nname: a\n---\n", "a", ""),
        ("name: !own a\n1: 2", "a", "1"),
        ("# nothing", "default", ""),
    ] {
        let Loaded { config, notices } = loaded(text).unwrap();
        assert_eq!(config.name, name, "{text}");
        assert_eq!(named(&notices).join(","), lost, "{text}");
    }
}

#[test]
fn files_from_windows_are_read() {
    let text = "\u{feff}name: n1\r\ndata-dir: d\u{e4}ta\r\n";
    let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
    let forms: [Vec<u8>; 3] = [
        text.into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ];
    for bytes in forms {
        let config = loaded(bytes).unwrap().config;
        assert_eq!(config.name, "n1");
        assert_eq!(config.data_directory, Path::new("d\u{e4}ta"));
    }
}

#[test]
fn numbers_and_booleans_are_those_of_yaml_1_1() {
    for quota in [
        "8.589934592e+09",
        "8_589_934_592",
        "0100000000000",
        "0x200000000",
    ] {
        let config = loaded(format!("quota-backend-bytes: {quota}"))
            .unwrap()
            .config;
        assert_eq!(config.quota, Quota::Bytes(8 << 30), "{quota}");
    }
    for interval in ["7.2e+12", "7_200_000_000_000"] {
        let values = parse(&format!("corrupt-check-time: {interval}")).unwrap();
        assert_eq!(values.duration("corrupt-check-time").as_secs(), 7200);
    }
    for (word, on) in [("y", true), ("yes", true), ("N", false), ("off", false)] {
        let values = parse(&format!("enable-pprof: {word}")).unwrap();
        assert_eq!(values.bool("enable-pprof"), on, "{word}");
    }
}

#[test]
fn empty_values_mean_what_they_mean_to_etcd() {
    let text = "listen-client-urls: ''\ninitial-cluster-state: ''\nlog-level: ''\nlog-format: ''\n\
                log-outputs: []\nmetrics: ''\nself-signed-cert-validity: 0\nauth-token: ''\n\
                client-transport-security:\n";
    let Loaded { config, notices } = loaded(text).unwrap();
    assert_eq!(config.listen_client_urls.len(), 1);
    assert_eq!(config.initial_cluster_state.as_str(), "new");
    assert_eq!(config.logs.level, LogLevel::Info);
    assert_eq!(config.logs.format, LogFormat::Json);
    assert_eq!(config.logs.outputs, [LogOutput::Stderr]);
    assert_eq!(config.tls.self_signed_years, 1);
    assert_eq!(config.auth_token, AuthToken::Disabled);
    assert!(named(&notices).is_empty(), "{notices:?}");
}

#[test]
fn large_numbers_are_kept_or_lowered_with_a_warning() {
    let text = "auto-compaction-mode: revision\nauto-compaction-retention: '5000000000'\n\
                max-request-bytes: 67108864\nauth-token-ttl: 18446744073709551615";
    let Loaded { config, notices } = loaded(text).unwrap();
    let kept = AutoCompaction::Revision(5_000_000_000);
    assert_eq!(config.auto_compaction, kept);
    assert_eq!(config.max_request_bytes, 48 << 20);
    assert_eq!(config.auth_token_ttl, Duration::from_secs(1 << 32));
    assert_eq!(named(&notices), ["max-request-bytes"]);
}

#[test]
fn sections_become_their_flags_and_an_element_keeps_its_comma() {
    let text = "cert-file: top\nClient-Transport-Security: {Cert-File: a, typo: 1}\n\
                peer-transport-security: {cert-file: b, allowed-cn: ['Doe, J']}";
    let mut notices = Vec::new();
    let values = super::parse(text.as_bytes(), &mut notices).unwrap();
    assert_eq!(values.text("cert-file"), "a");
    assert_eq!(values.text("peer-cert-file"), "b");
    assert_eq!(values.list("peer-cert-allowed-cn"), ["Doe, J"]);
    let keys = ["cert-file", "typo"].map(|key| format!("client-transport-security.{key}"));
    assert_eq!(named(&notices), keys);
}

#[test]
fn keys_that_etcd_ignores_are_named_without_their_values() {
    let text = "enable-v2: secret\nraft-read-timeout: 9s\ndiscovery-dial-timeout: 9s\n\
                v2-deprecation: not-yet\nversion: true\nsocket-options: secret";
    let notices = loaded(text).unwrap().notices;
    let mut keys: Vec<_> = text
        .lines()
        .map(|line| line.split(':').next().unwrap())
        .collect();
    keys.sort_unstable();
    assert_eq!(named(&notices), keys);
    assert!(!format!("{notices:?}").contains("secret"));
}

#[test]
fn flags_and_variables_beside_a_file_are_named() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().display().to_string();
    let environment = [
        ("ETCD_CONFIG_FILE".to_owned(), path),
        ("ETCD_NAME".to_owned(), "a".to_owned()),
    ];
    let loaded = load(&["--data-dir=d".to_owned()], &environment).unwrap();
    assert_eq!(named(&loaded.notices), ["--data-dir", "ETCD_NAME"]);
}

#[test]
fn bad_files_are_refused_with_the_cause() {
    let aliases = format!("a: &a {}\nb: [{}]", "x".repeat(1 << 18), "*a,".repeat(99));
    let files: [(&[u8], &str); 7] = [
        (b"corrupt-check-time: 1s", "of type time.Duration"),
        (b"snapshot-count: 1.5", "\"1.5\" for snapshot-count"),
        (b"snapshot-count: .inf", "\"inf\" for snapshot-count"),
        (b"<<: a", "map merge requires"),
        (b"name: a\n# \xe4\n", "line 2 is not UTF-8"),
        (aliases.as_bytes(), "excessive aliasing"),
        (&vec![b' '; (1 << 20) + 1], "more than 1048576 bytes"),
    ];
    for (bytes, cause) in files {
        match loaded(bytes) {
            Err(LoadError::Refused { error, .. }) => assert!(error.contains(cause), "{error}"),
            other => unreachable!("{cause}: {other:?}"),
        }
    }
}

#[test]
fn data_that_an_earlier_build_put_elsewhere_is_not_left_behind() {
    let root = tempfile::tempdir().unwrap();
    let (old, new) = (root.path().join("old"), root.path().join("new"));
    let head = format!("data-dir: {}\n", old.display());
    let files = [
        ("data-dir", format!("{head}<<: {{data-dir: {new:?}}}\n")),
        ("wal-dir", format!("{head}Wal-Dir: {new:?}\n")),
    ];
    for (_, text) in &files {
        loaded(text).unwrap();
    }
    fs::create_dir_all(old.join("member/wal")).unwrap();
    fs::write(old.join("member/identity.json"), "{}").unwrap();
    for (key, text) in &files {
        let refusal = format!("{:?}", loaded(text).unwrap_err());
        assert!(refusal.contains(&format!("sets {key} to")), "{refusal}");
        assert!(refusal.contains(old.to_str().unwrap()), "{refusal}");
        // The line that the refusal suggests settles the choice.
        loaded(format!("{text}{key}: {new:?}\n")).unwrap();
    }
    fs::rename(&old, &new).unwrap();
    loaded(&files[0].1).unwrap();
}

#[test]
fn only_the_durations_that_etcd_lacks_take_days() {
    use super::super::table::{Kind, SECTIONS, Support};
    let flags = SECTIONS.iter().flat_map(|section| section.flags);
    for flag in flags.filter(|flag| flag.kind == Kind::Duration) {
        let (name, is_own) = (flag.name, flag.support == Support::QuoinOnly);
        let arguments = [format!("--{name}=1d12h"), "--archive=file:///a".into()];
        assert_eq!(load(&arguments, &[]).is_ok(), is_own, "{name}");
        if is_own {
            let values = parse(&format!("{name}: 1d12h")).unwrap();
            assert_eq!(values.duration(name), Duration::from_hours(36), "{name}");
        }
    }
}
