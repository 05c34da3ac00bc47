//! Lines lead to the page, and what is not a line is refused with its place.

use super::{to::DATE_CHARS, *};
use crate::soak::by_fault::Served;

fn run(verb: Verb, target: &str, figures: Figures) -> Run {
    Run {
        verb,
        target: target.to_owned(),
        commit: "abcdef0".to_owned(),
        product: "new".to_owned(),
        date: "2026-11-27".to_owned(),
        command: format!("faults {verb}"),
        build: "release".to_owned(),
        figures,
        remark: String::new(),
    }
}

/// Checks which texts the page of `runs` has.
fn check(runs: Vec<Run>, present: &[&str], absent: &[&str]) {
    let bugs = Vec::new();
    let page = page(&Record { runs, bugs });
    for text in present {
        assert!(page.contains(text), "{text} is not in {page}");
    }
    for text in absent {
        assert!(!page.contains(text), "{text} is in {page}");
    }
}

#[test]
fn each_run_of_quoin_has_a_row_and_etcd_is_left_out() {
    let rounds = |rounds| Figures {
        rounds,
        real_seconds: 125,
        faults: [("kill".to_owned(), 7)].into(),
        ..Figures::default()
    };
    let runs = vec![
        run(Verb::Soak, "quoin", rounds(1200)),
        run(Verb::Soak, "quoin", rounds(34)),
        run(Verb::Soak, "etcd", rounds(5)),
    ];
    let row = "| `faults soak` | 1 200 rounds, 7 faults | 0 | 2 min 5 s | abcdef0 | release |";
    check(
        runs,
        &[row, "| 34 rounds"],
        &["1 234", "5 rounds", "inputs", "## Violations", "## Time"],
    );
}

#[test]
fn runs_of_the_newest_server_are_counted_apart() {
    let seeds = |product: &str, seeds, remark: &str| {
        let figures = Figures {
            seeds,
            violations: 1,
            ..Figures::default()
        };
        Run {
            product: product.to_owned(),
            remark: remark.to_owned(),
            ..run(Verb::Simulate, "quoin", figures)
        }
    };
    let runs = vec![
        seeds("old", 5, "long ago"),
        seeds("new", 3, "a mistake"),
        seeds("new", 4, ""),
        seeds("", 6, ""),
    ];
    let remarks = "- `faults simulate`: a mistake\n- `faults simulate`: not explained\n";
    check(
        runs,
        &["| 3 seeds | 1 |", "| 4 seeds | 1 |", remarks],
        &["5 seeds", "6 seeds", "long ago"],
    );
}

#[test]
fn recovery_times_of_a_run_are_taken_together_over_all_faults() {
    let served = [("kill", 400), ("pause", 20)].map(|(kind, took)| {
        let (majority, all) = (vec![took], vec![took * 10]);
        (kind.to_owned(), Served { majority, all })
    });
    let figures = Figures {
        served_ms: served.into(),
        ..Figures::default()
    };
    let rows = [
        "| majority | 2 | 20 | 400 | 0 |",
        "| all | 2 | 200 | 4 000 | 1 |",
    ];
    check(vec![run(Verb::Soak, "quoin", figures)], &rows, &["kill"]);
}

#[test]
fn the_newest_run_of_a_planted_bug_counts() {
    let hunts = crate::planted::hunts();
    let planted = |name: &str, caught| {
        let catch = Catch {
            tried: 9,
            caught,
            ..Catch::default()
        };
        let figures = Figures {
            planted: [(name.to_owned(), catch)].into(),
            ..Figures::default()
        };
        run(Verb::Planted, "quoin", figures)
    };
    let [caught, missed, untried] = [0, 1, 2].map(|at| hunts[at].name.as_str());
    let runs = vec![
        planted(caught, 0),
        planted(caught, 7),
        planted(missed, 0),
        planted("not in the catalogue", 1),
    ];
    let total = format!("caught 1 of {}.", hunts.len());
    let gaps = format!("- `{missed}`: not caught in 9 runs\n- `{untried}`: not run\n");
    check(runs, &[&total, &gaps], &[caught]);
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
