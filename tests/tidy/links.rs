//! Links between pages lead to a file and a heading, and pages that other files name exist.

use std::{fs, path::Path};

use crate::tree::{files, none, root};

#[test]
fn links_lead_to_a_file_and_a_heading() {
    let mut complaints = Vec::new();
    let mut links_count = 0;
    for file in files().iter().filter(|file| file.path.ends_with(".md")) {
        let page = root().join(&file.path);
        for link in links(&file.text) {
            links_count += 1;
            if !resolves(&page, link) {
                complaints.push(format!("{}: {link}", file.path));
            }
        }
    }
    assert!(links_count > 50, "found only {links_count} links");
    none("broken links", &complaints);
}

#[test]
fn pages_that_are_named_by_their_path_exist() {
    let is_separator = |letter: char| !letter.is_alphanumeric() && !"/_-.".contains(letter);
    let mut complaints = Vec::new();
    for file in files().iter().filter(|file| file.text.contains("docs/")) {
        let words = file.text.split(is_separator);
        for word in words.map(|word| word.trim_end_matches('.')) {
            if word.starts_with("docs/") && word.ends_with(".md") && !root().join(word).exists() {
                complaints.push(format!("{}: {word}", file.path));
            }
        }
    }
    none("missing pages", &complaints);
}

#[test]
fn a_missing_file_or_heading_is_a_broken_link() {
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("a.md");
    fs::write(&page, "# Title\n```sh\n# comment\n```\n## The `a-b`, c\n").unwrap();
    for link in ["a.md", "a.md#title", "#the-a-b-c"] {
        assert!(resolves(&page, link), "{link}");
    }
    for link in ["b.md", "a.md#other", "#comment"] {
        assert!(!resolves(&page, link), "{link}");
    }
}

/// The lines outside fenced code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").step_by(2).flat_map(str::lines)
}

/// The targets of links into the repository.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let starts = prose(text).flat_map(|line| line.split("](").skip(1));
    let targets = starts.filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains("://"))
}

fn resolves(page: &Path, link: &str) -> bool {
    let (name, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match name {
        "" => page.to_owned(),
        name => page.parent().unwrap().join(name),
    };
    if anchor.is_empty() {
        return target.exists();
    }
    let text = fs::read_to_string(target).unwrap_or_default();
    let mut headings = prose(&text).filter(|line| line.starts_with('#'));
    headings.any(|heading| anchor_of(heading) == anchor)
}

/// The anchor that GitHub gives a heading.
fn anchor_of(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase();
    let is_dropped = |letter: char| !letter.is_alphanumeric() && !" -_".contains(letter);
    title.replace(is_dropped, "").replace(' ', "-")
}
