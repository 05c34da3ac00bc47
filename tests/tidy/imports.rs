//! The imports between the modules of each crate, read from the text of its sources.
//!
//! Test code is left out: a test may use any module of its crate.

use std::collections::{BTreeMap, BTreeSet};

use crate::tree::File;

/// A module, named as its file without `.rs` or as its folder: `raft/src/transport/link`.
pub(crate) type Module = String;

/// For each module, the siblings that it or its descendants use.
pub(crate) fn between_siblings(files: &[File]) -> BTreeMap<Module, BTreeSet<Module>> {
    let sources = files.iter().filter_map(product_code);
    let code: BTreeMap<_, _> = sources.map(|(name, text)| (name, paths(text))).collect();
    let mut imports: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (module, named) in &code {
        imports.entry(module.clone()).or_default();
        for path in named {
            if !path.starts_with("crate::") && !path.starts_with("super::") {
                continue;
            }
            if let Some((from, to)) = siblings(module, &resolve(&code, module, path)) {
                imports.entry(from).or_default().insert(to);
            }
        }
    }
    imports
}

/// The module of a source file and its text without tests; `None` for any other file.
pub(crate) fn product_code(file: &File) -> Option<(Module, &str)> {
    let (_, inside) = file.path.split_once("/src/")?;
    let is_test = inside.contains("tests") || inside.ends_with("contract.rs");
    let endings = ["/mod.rs", "/lib.rs", ".rs"];
    let module = endings.iter().find_map(|it| file.path.strip_suffix(it))?;
    let code = file.text.split("#[cfg(test)]\nmod tests {").next()?;
    (file.is_source() && !is_test).then(|| (module.to_owned(), code))
}

/// Returns the module that defines the item at `path`, following re-exports.
fn resolve(code: &BTreeMap<Module, BTreeSet<String>>, from: &str, path: &str) -> Module {
    let mut module = from.to_owned();
    for segment in path.split("::") {
        let child = format!("{module}/{segment}");
        match segment {
            "crate" => module.truncate(module.find("/src").unwrap() + "/src".len()),
            "super" => module.truncate(module.rfind('/').unwrap()),
            "self" => {}
            _ if code.contains_key(&child) => module = child,
            _ => {
                let mut named = code.get(&module).into_iter().flatten();
                let export = named.find_map(|path| {
                    let (source, item) = path.trim_start_matches("self::").rsplit_once("::")?;
                    let source = format!("{module}/{}", source.replace("::", "/"));
                    (item == segment && code.contains_key(&source)).then_some(source)
                });
                return export.map_or(module, |source| resolve(code, &source, segment));
            }
        }
    }
    module
}

/// The ancestors of two modules that share a parent; `None` if one module contains the other.
fn siblings(one: &str, other: &str) -> Option<(Module, Module)> {
    let [one, other] = [one, other].map(|module| module.split('/').collect::<Vec<_>>());
    let depth = one.iter().zip(&other).position(|(a, b)| a != b)?;
    Some((one[..=depth].join("/"), other[..=depth].join("/")))
}

/// Every path of two or more segments outside comments, with groups in braces expanded.
pub(crate) fn paths(text: &str) -> BTreeSet<String> {
    let lines = text.lines().filter_map(|line| line.split("//").next());
    let mut paths = BTreeSet::new();
    let (mut groups, mut word) = (Vec::new(), String::new());
    for letter in lines.flat_map(|line| line.chars().chain(['\n'])) {
        if letter.is_alphanumeric() || "_:$".contains(letter) {
            word.push(letter);
            continue;
        }
        if letter == '{' && word.ends_with("::") {
            groups.push(word.clone());
        } else if word.contains("::") || !(word.is_empty() || groups.is_empty()) {
            paths.insert(groups.concat() + &word);
        }
        if letter == '}' {
            groups.pop();
        }
        word.clear();
    }
    paths
}
