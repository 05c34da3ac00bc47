//! Cargo picks the features of a library from the packages that a command selects, and compiles
//! the library and all that use it again for each set. These tests keep the sets equal.

use std::{collections::BTreeSet, process::Command};

use crate::tree::{none, root};

#[test]
fn testing_one_package_uses_the_features_of_the_whole_workspace() {
    let packages = dependencies(&["--workspace", "--depth=0"]);
    assert!(packages.len() > 10, "{packages:?}");
    let mut complaints = Vec::new();
    // The second pass leaves out the copies of libraries that are built for macros and build
    // scripts, whose features would hide a difference.
    for edges in ["--edges=normal,build", "--edges=normal,no-proc-macro"] {
        // Without dev-dependencies, as for `cargo build` and `cargo run`.
        let whole = dependencies(&["--workspace", edges]);
        for package in packages.iter().filter_map(|line| line.split(' ').next()) {
            let alone = dependencies(&["--package", package, edges, "--edges=dev"]);
            complaints.extend(differing(&alone, &whole).map(|line| format!("{package}: {line}")));
        }
    }
    none("other features; see tests/features/Cargo.toml", &complaints);
}

/// `cargo install` resolves each of the two packages alone.
#[test]
fn both_programs_use_the_same_features_of_shared_libraries() {
    let [server, tool] = ["quoin-server", "quoinctl"]
        .map(|package| dependencies(&["--edges=normal,build", "--package", package]));
    let complaints: Vec<_> = differing(&tool, &server).cloned().collect();
    none("libraries that an installation compiles twice", &complaints);
}

/// The packages of `cargo tree` with these arguments, each as `NAME VERSION [FEATURES]`.
pub(crate) fn dependencies(arguments: &[&str]) -> BTreeSet<String> {
    let mut command = Command::new(env!("CARGO"));
    command.args([
        "tree",
        "--locked",
        "--color=never",
        "--prefix=none",
        "--format={p} [{f}]",
    ]);
    let output = command
        .args(arguments)
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let lines = text.lines().filter(|line| !line.is_empty());
    lines.map(|line| line.replace(" (*)", "")).collect()
}

/// The lines of `one` whose package `other` has only with other features.
fn differing<'a>(
    one: &'a BTreeSet<String>,
    other: &'a BTreeSet<String>,
) -> impl Iterator<Item = &'a String> {
    one.difference(other).filter(|line| {
        let (package, _) = line.rsplit_once('[').unwrap();
        other.iter().any(|known| known.starts_with(package))
    })
}
