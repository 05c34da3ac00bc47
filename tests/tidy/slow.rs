//! The list of slow tests names tests that exist. Cargo ignores a filter that matches nothing.

use crate::regressions::introduction;
use crate::tree::{files, none};

#[test]
fn every_slow_test_exists() {
    let files = files();
    let is_test = |name: &str| {
        let (module, name) = name.rsplit_once("::").unwrap();
        let paths = ["cluster", "regressions"].map(|it| format!("tests/{it}/{module}"));
        let paths = paths.map(|it| it.replace("::", "/"));
        let mut places = paths
            .iter()
            .flat_map(|it| [format!("{it}.rs"), format!("{it}/mod.rs")]);
        places.any(|path| introduction(&files, &format!("{path}::{name}")).is_some())
    };
    let names = include_str!("../slow.txt").lines();
    let missing = names.filter(|it| !it.starts_with('#') && !is_test(it));
    none("slow tests", &Vec::from_iter(missing.map(str::to_owned)));
}
