//! Imports point down only.
//!
//! Cargo enforces that between crates. These tests check the order of the modules inside the
//! server's crates (ARCHITECTURE.md), and that no new circle of imports crosses a folder.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    features::dependencies,
    imports::{Module, between_siblings, paths},
    tree::{File, files, none},
};

/// The modules of a crate by layer, lowest first.
const LAYERS: [(&str, &[&str]); 3] = [
    (
        "server/store/src",
        &["bbolt encryption", "backend", "mvcc", "etcd_file"],
    ),
    (
        "server/state/src",
        &[
            "agreement alarm auth cluster lease moving top watch",
            "proposal",
            "apply",
            "replica",
        ],
    ),
    (
        "server/src",
        &[
            "console gateway listener ops peer process service",
            "bootstrap exports fuzzing local main proxy",
        ],
    ),
];

/// Every import within a layer.
const WITHIN_A_LAYER: [(&str, &str); 6] = [
    ("console", "gateway"),
    ("console", "ops"),
    ("gateway", "ops"),
    ("gateway", "service"),
    ("listener", "ops"),
    ("peer", "listener"),
];

/// Folders that are part of a circle of imports. The list only shrinks.
const IN_A_CIRCLE: [&str; 10] = [
    "bench/src/compare",
    "bench/src/load",
    "bench/src/overload",
    "bench/src/overload/loads",
    "bench/src/report",
    "bench/src/workload",
    "client/core/src/api",
    "client/core/src/endpoint",
    "server/base/src/budget",
    "server/tls/src/path",
];

#[test]
fn modules_of_the_server_use_only_lower_layers() {
    let imports = between_siblings(&files());
    let mut not_downward = BTreeSet::new();
    for (root, layers) in LAYERS {
        let layers = layers.iter().enumerate();
        let layer_of: BTreeMap<_, _> = layers
            .flat_map(|(layer, names)| names.split(' ').map(move |name| (name, layer)))
            .collect();
        let modules = imports.keys().filter_map(|module| module.rsplit_once('/'));
        let names = modules.filter_map(|(parent, name)| (parent == root).then_some(name));
        let listed: Vec<_> = layer_of.keys().copied().collect();
        assert_eq!(names.collect::<Vec<_>>(), listed, "modules of {root}");
        for (name, layer) in &layer_of {
            let used = imports[&format!("{root}/{name}")].iter();
            let used = used.map(|module| &module[root.len() + 1..]);
            let used = used.filter(|used| layer_of[used] >= *layer);
            not_downward.extend(used.map(|used| (*name, used)));
        }
    }
    assert_eq!(not_downward, BTreeSet::from(WITHIN_A_LAYER));
}

#[test]
fn no_new_circle_of_imports_crosses_a_folder() {
    let circles = circles(&files());
    let folders = circles.iter().filter_map(|circle| circle.split(' ').next());
    assert_eq!(folders.collect::<Vec<_>>(), IN_A_CIRCLE, "{circles:#?}");
}

#[test]
fn no_command_of_quoinctl_borrows_from_another() {
    let mut imports = between_siblings(&files());
    imports.retain(|it, _| it.rsplit_once('/').unwrap().0 == "client/ctl/src/command");
    assert!(imports.len() > 30);
    imports.retain(|_, used| !used.is_empty());
    assert_eq!(imports, BTreeMap::new());
}

#[test]
fn a_circle_through_a_re_export_is_found() {
    let mut files = Vec::from(
        [
            ("a/src/lib.rs", "pub use handle::Handle;"),
            (
                "a/src/handle.rs",
                "use crate::{view::read::Read, error::Error};",
            ),
            ("a/src/error.rs", ""),
            ("a/src/view/mod.rs", ""),
            ("a/src/view/read.rs", "use super::super::error::Error;"),
            ("a/src/view/cold.rs", "use crate::Handle;"),
        ]
        .map(|(path, text)| File {
            path: path.into(),
            text: text.into(),
        }),
    );
    assert_eq!(
        circles(&files),
        ["a/src/view -> a/src/handle -> a/src/view"]
    );
    files.pop();
    none("circles without that import", &circles(&files));
}

#[test]
fn the_client_library_does_not_know_the_server() {
    let links = |package: &str, other: &str| {
        let linked = dependencies(&["--edges=normal", "--package", package]);
        linked.iter().any(|it| it.split(' ').next() == Some(other))
    };
    assert!(!links("quoin-client", "quoin-base"));
    assert!(links("quoinctl", "quoin-offline"));
    assert!(!links("quoinctl", "quoin-server"));
}

#[test]
fn the_core_of_the_client_turns_on_no_tls_provider() {
    let has_provider = |package: &str| {
        let linked = dependencies(&["--edges=normal", "--no-default-features", "-p", package]);
        linked
            .iter()
            .any(|it| it.starts_with("aws-lc") || it.starts_with("ring "))
    };
    assert!(has_provider("quoin-client") && !has_provider("quoin-client-core"));
}

#[test]
fn paths_are_found_in_every_form() {
    let text = "use crate::{mvcc::{A, B}, base::C,\n backend};\nlet x = crate::watch::f();\n\
                // crate::comment\nuse quoin_crate::not; $crate::nor";
    let paths = paths(text);
    let own = paths.iter().filter_map(|it| it.strip_prefix("crate::"));
    let own: Vec<_> = own.collect();
    assert_eq!(
        own,
        ["backend", "base::C", "mvcc::A", "mvcc::B", "watch::f"]
    );
}

/// One circle for each folder that is part of any.
fn circles(files: &[File]) -> Vec<String> {
    let imports = between_siblings(files);
    let parents = imports.keys().filter_map(|module| module.rsplit_once('/'));
    let folders: BTreeSet<_> = parents.map(|(folder, _)| folder).collect();
    let circle = |folder| route(&imports, folder, folder, &mut BTreeSet::new());
    folders.into_iter().filter_map(circle).collect()
}

/// Searches depth-first for a chain of imports.
fn route<'a>(
    imports: &'a BTreeMap<Module, BTreeSet<Module>>,
    from: &str,
    to: &str,
    visited: &mut BTreeSet<&'a str>,
) -> Option<String> {
    let used = imports.get(from)?;
    let rest = used.get(to).cloned().or_else(|| {
        used.iter().find_map(|next| {
            visited
                .insert(next)
                .then(|| route(imports, next, to, visited))?
        })
    });
    Some(format!("{from} -> {}", rest?))
}
