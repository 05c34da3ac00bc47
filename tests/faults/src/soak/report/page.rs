//! The report of a round for people: one page that links everything else.

use std::fmt::Write;

use super::{super::round::Outcome, Head};

/// For light and for dark.
const STYLE: &str = "<style>\
:root{color-scheme:light dark}body{font:15px/1.5 sans-serif;max-width:1040px;margin:2em auto;\
padding:0 1em}img{width:100%}code{background:#8882;padding:.1em .3em}td,th{text-align:left;\
padding:.1em 1em .1em 0}.good{color:#1a7f37}.bad{color:#cf222e}\
@media(prefers-color-scheme:dark){.good{color:#5fd38a}.bad{color:#ff6b6b}}</style>";

/// Makes it.
pub(super) fn page(head: &Head<'_>, outcome: &Outcome) -> String {
    let verdict = &outcome.verdict;
    let (class, word) = match verdict.violations.len() {
        0 => ("good", "no violation".to_owned()),
        count => ("bad", format!("{count} violations")),
    };
    let mut page = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>{} {}</title>{STYLE}\n\
         <h1>{} on {}, seed {}: <span class=\"{class}\">{word}</span></h1>\n\
         <p>Again: <code>{}</code></p>\n\
         <p>{} calls answered, {} open, {} events of a watch; all members served {:.2?} after the \
         last fault.</p>\n",
        head.target,
        head.seed,
        outcome.workload,
        head.target,
        head.seed,
        escaped(head.command),
        verdict.answered_count,
        verdict.open_count,
        verdict.events_count,
        outcome.recovery,
    );
    list(&mut page, "Violations", &verdict.violations);
    list(&mut page, "Notes", &verdict.notes);
    page.push_str("<h2>Time to answer</h2><img src=\"latency.svg\" alt=\"latency over time\">\n");
    page.push_str("<h2>Calls and faults</h2><img src=\"timeline.svg\" alt=\"timeline\">\n");
    page.push_str("<h2>Faults</h2><table><tr><th>from<th>to<th>fault<th>whom<th>effect\n");
    for span in &outcome.spans {
        let seconds = |at: u64| at as f64 / 1e9;
        let (from, to, whom) = (seconds(span.from), seconds(span.to), escaped(&span.whom));
        // Writing to a text does not fail.
        let _ = writeln!(
            page,
            "<tr><td>{from:.3} s<td>{to:.3} s<td>{}<td>{whom}<td>{}",
            span.fault,
            escaped(span.proof.as_deref().unwrap_or("none"))
        );
    }
    page.push_str("</table><h2>Files</h2><p><a href=\"verdict.json\">verdict.json</a>, ");
    page.push_str("<a href=\"history.jsonl\">history.jsonl</a>");
    for (number, (name, _)) in outcome.watched.iter().enumerate() {
        let _ = write!(page, ", <a href=\"watch-{number}.jsonl\">watch {name}</a>");
    }
    for (member, _) in &outcome.logs {
        let _ = write!(page, ", <a href=\"{member}.log\">{member}.log</a>");
    }
    page.push_str("</p></html>\n");
    page
}

fn list(page: &mut String, heading: &str, lines: &[String]) {
    if lines.is_empty() {
        return;
    }
    let _ = write!(page, "<h2>{heading}</h2><ul>");
    for line in lines {
        let _ = write!(page, "<li>{}", escaped(line));
    }
    page.push_str("</ul>\n");
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
