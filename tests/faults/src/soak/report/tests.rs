//! A folder has everything that its page links, and says whether it was good.

use std::{collections::BTreeMap, time::Duration};

use super::{
    super::{
        fault::Fault,
        nemesis::{Recovery, Span},
        recorder::{Call, How},
        verdict::Verdict,
        watcher::Shape,
        workloads::Workload,
    },
    *,
};
use crate::checker::operation::{Answer, Operation};

fn outcome(violations: &[&str]) -> Outcome {
    let second = 1_000_000_000;
    let call = |called: u64, how| Call {
        client: 3,
        what: "read",
        called,
        ended: called + second / 10,
        how,
    };
    Outcome {
        workload: Workload::Bank,
        verdict: Verdict {
            violations: violations.iter().map(|line| (*line).to_owned()).collect(),
            ..Verdict::default()
        },
        history: vec![Operation {
            answer: Some(Answer {
                read: BTreeMap::from([(1, None)]),
                ..Answer::default()
            }),
            ..Operation::default()
        }],
        calls: vec![call(0, How::Answered), call(second, How::Open)],
        watched: vec![("0".to_owned(), Shape::WHOLE.begun(1))],
        spans: vec![Span {
            fault: Fault::Pause,
            whom: "m1".to_owned(),
            from: second / 2,
            to: second,
            proof: Some("stopped".to_owned()),
        }],
        recovery: Duration::from_millis(7),
        recoveries: vec![Recovery {
            fault: Fault::Pause,
            majority: Some(Duration::from_millis(12)),
            all: None,
        }],
        logs: vec![("m0".to_owned(), "a line\n".to_owned())],
    }
}

#[test]
fn a_folder_has_what_its_page_links() {
    let folder = tempfile::tempdir().unwrap();
    let head = Head {
        name: "quoin-9",
        target: "quoin",
        seed: 9,
        command: "faults soak --seed 9",
    };
    let bad = outcome(&["key 1 < key 2 & lost"]);
    let folder = write(folder.path(), &head, &bad).unwrap();
    let read = |name: &str| fs::read_to_string(folder.join(name)).unwrap();
    let page = read("report.html");
    let links = page.split("href=\"").chain(page.split("src=\"")).skip(1);
    let links: Vec<_> = links.filter_map(|rest| rest.split_once('"')).collect();
    assert!(links.len() > 5, "{page}");
    for (link, _) in links.iter().filter(|(link, _)| link.contains('.')) {
        assert!(folder.join(link).is_file(), "{link} is missing");
    }
    assert!(page.contains("key 1 &lt; key 2 &amp; lost") && page.contains(head.command));
    let verdict: serde_json::Value = serde_json::from_str(&read("verdict.json")).unwrap();
    assert_eq!(verdict["good"], false);
    assert_eq!(verdict["faults"][0]["fault"], "pause");
    assert_eq!(verdict["faults"][0]["effect"], "stopped");
    assert_eq!(verdict["served_again"][0]["majority_ms"], 12);
    let history = read("history.jsonl");
    let lines: Vec<serde_json::Value> = history
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(lines.len(), 3);
    assert_eq!(lines[1]["call"]["how"], "answered");
    for picture in ["timeline.svg", "latency.svg"] {
        let svg = read(picture);
        assert!(
            svg.starts_with("<svg") && svg.ends_with("</svg>\n"),
            "{svg}"
        );
        assert!(
            svg.contains("class=\"fault\"") && svg.contains("class=\"failed\""),
            "{svg}"
        );
        assert!(svg.contains("prefers-color-scheme:dark"));
    }
}
