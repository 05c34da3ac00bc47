//! Lines lead to the page, and what is not a line is refused with its place.

use super::{to::DATE_CHARS, *};
use crate::soak::by_fault::Served;

fn run(verb: Verb, target: &str, figures: Figures) -> Run {
    Run {
        verb,
        target: target.to_owned(),
        commit: "abcdef0".to_owned(),
        product: String::new(),
        date: "2026-11-27".to_owned(),
        command: format!("faults {verb}"),
        build: "release".to_owned(),
        figures,
        remark: String::new(),
    }
}

#[test]
fn totals_add_runs_of_quoin_up_and_leave_etcd_out() {
    let rounds = |rounds| Figures {
        rounds,
        faults: [("kill".to_owned(), rounds)].into(),
        ..Figures::default()
    };
    let record = Record {
        runs: vec![
            run(Verb::Soak, "quoin", rounds(1200)),
            run(Verb::Soak, "quoin", rounds(34)),
            run(Verb::Soak, "etcd", rounds(5)),
        ],
        bugs: Vec::new(),
    };
    let page = page(&record);
    assert!(
        page.contains("| rounds on real processes | 1 234 |  | 2 | `faults soak` |"),
        "{page}"
    );
    assert!(page.contains("| kill |  | 1 234 | 5 |"), "{page}");
    assert!(!page.contains("fuzz inputs"), "nothing was fuzzed: {page}");
}

#[test]
fn runs_of_the_newest_server_are_counted_apart() {
    let seeds = |product: &str, seeds| {
        let figures = Figures {
            seeds,
            simulated_seconds: seeds * 1800,
            ..Figures::default()
        };
        let mut run = run(Verb::Simulate, "quoin", figures);
        run.product = product.to_owned();
        run
    };
    let mut runs = vec![seeds("old", 5), seeds("new", 3), seeds("new", 4)];
    "a | mistake".clone_into(&mut runs[1].remark);
    let bugs = Vec::new();
    let page = page(&Record { runs, bugs });
    assert!(page.contains("| simulated seeds | 12 | 7 | 3 |"), "{page}");
    assert!(page.contains("2026-11-27)"), "{page}");
    for detail in ["abcdef0", "`new`", "a | mistake"] {
        assert!(!page.contains(detail), "{detail} is in {page}");
    }
    // Added up before it is rounded.
    assert!(page.contains("| simulated hours | 6 | 3 | 3 |"), "{page}");
}

#[test]
fn times_of_one_server_are_taken_together_and_compared_where_plans_were_the_same() {
    let measured = |verb: &str, target, product: &str, took: u64| {
        let (majority, all) = (vec![took], vec![took * 10]);
        let figures = Figures {
            rounds: took,
            served_ms: [("kill".to_owned(), Served { majority, all })].into(),
            ..Figures::default()
        };
        Run {
            product: product.to_owned(),
            command: format!("faults {verb}"),
            ..run(Verb::Soak, target, figures)
        }
    };
    let runs = vec![
        measured("compare", "quoin", "old", 9000),
        measured("soak", "quoin", "new", 400),
        measured("compare", "quoin", "new", 20),
        measured("compare", "etcd", "new", 30),
    ];
    let bugs = Vec::new();
    let page = page(&Record { runs, bugs });
    for row in [
        "| kill | 2 | 20 | 400 | 0 | 2 | 200 | 4 000 | 1 |",
        "| rounds | 20 | 30 |",
        "| kill | 20 / 20 (1) | 30 / 30 (1) | 200 / 200 (1) | 300 / 300 (1) |",
    ] {
        assert!(page.contains(row), "{row} is not in {page}");
    }
}

#[test]
fn the_newest_run_of_a_planted_bug_counts() {
    let planted = |caught| Figures {
        planted: [(
            "stale read".to_owned(),
            Catch {
                tried: 9,
                caught,
                sees: "a | b".to_owned(),
            },
        )]
        .into(),
        ..Figures::default()
    };
    let runs = vec![
        run(Verb::Planted, "quoin", planted(0)),
        run(Verb::Planted, "quoin", planted(7)),
    ];
    let page = page(&Record {
        runs,
        bugs: Vec::new(),
    });
    assert!(page.contains("| planted bugs caught | 1 of 1 |"), "{page}");
    assert!(page.contains("| stale read | 7 | 9 |"), "{page}");
}

#[test]
fn a_run_is_read_back_as_it_was_written() {
    let folder = tempfile::tempdir().unwrap();
    let to = RecordTo {
        record: Some(folder.path().join("sub/soak.jsonl")),
    };
    let figures = Figures {
        rounds: 3,
        ..Figures::default()
    };
    for _ in 0..2 {
        to.begin(Verb::Soak, "quoin")
            .unwrap()
            .append(figures.clone())
            .unwrap();
    }
    RecordTo::default()
        .begin(Verb::Soak, "quoin")
        .unwrap()
        .append(figures.clone())
        .unwrap();
    let record = Record::read(&folder.path().join("sub")).unwrap();
    assert_eq!(record.runs.len(), 2);
    assert_eq!(record.runs[0].figures, figures);
    assert!(record.runs[0].commit.len() >= 7, "{record:?}");
    assert_eq!(record.runs[0].product, record.runs[1].product);
    assert_eq!(record.runs[0].date.len(), DATE_CHARS);
}

#[test]
fn a_line_that_is_none_is_named_with_its_place() {
    let folder = tempfile::tempdir().unwrap();
    let good = serde_json::to_string(&run(Verb::Fuzz, "quoin", Figures::default())).unwrap();
    let bad = good.replace("\"figures\"", "\"figure\"");
    fs::write(
        folder.path().join("fuzz.jsonl"),
        format!("{good}\n\n{bad}\n"),
    )
    .unwrap();
    let error = Record::read(folder.path()).unwrap_err().to_string();
    assert!(
        error.contains("fuzz.jsonl: line 3: unknown field `figure`"),
        "{error}"
    );
}

#[test]
fn the_command_leaves_paths_out() {
    let arguments = [
        "soak",
        "--record",
        "a",
        "--rounds",
        "3",
        "--binary=b",
        "--other-binary",
        "c",
        "--keep-all",
    ];
    let command = to::command(arguments.iter().map(|argument| (*argument).to_owned()));
    assert_eq!(command, "faults soak --rounds 3 --keep-all");
}
