//! Translates the settings of etcd 3.4 to 3.6, and refuses those that ask for another role.
//!
//! If a renamed flag and its successor are both set, the successor wins and the warning names the
//! other. etcd 3.6 refuses the pair, but 3.7 ignores the old name in a variable or a file.

use std::fs;

use super::feature_gates::FeatureGates;
use super::flags::Values;
use super::load::Notice;
use super::no_effect::note_no_effect;
use super::resolve::directories;
use super::table::{self, RENAMED, Renamed, Successor};
use crate::markers::STAGING;

/// Returns `values` with the successors of all renamed flags set.
pub(super) fn translate(mut values: Values, notices: &mut Vec<Notice>) -> Result<Values, String> {
    refuse_other_roles(&values)?;
    for renamed in RENAMED {
        if values.is_set(renamed.flag.name) {
            set_successor(renamed, &mut values, notices)?;
        }
    }
    Ok(values)
}

/// Without these checks a v2 proxy, or a node that was to find its peers by v2 discovery, would
/// found an empty cluster of its own and serve it to the clients of the real one.
fn refuse_other_roles(values: &Values) -> Result<(), String> {
    if !matches!(values.text("proxy"), "" | "off") {
        let text = "--proxy asks for the v2 proxy, which quoin does not have; run `quoin gateway \
                    start` to forward clients to the members, or remove the setting to run a \
                    member";
        return Err(text.to_owned());
    }
    // As in etcd, discovery counts only while there is no log.
    let has_log = || {
        let (data, wal) = directories(values, values.text("name"), &mut Vec::new());
        // An interrupted adoption keeps the log in its staging directory.
        data.join(STAGING).join("member").exists()
            || fs::read_dir(wal).is_ok_and(|mut entries| entries.next().is_some())
    };
    if !values.text("discovery").is_empty() && !has_log() {
        let text = "--discovery asks for v2 discovery, which quoin does not have; remove it, and \
                    name the members with --initial-cluster, --discovery-srv or --discovery-token";
        return Err(text.to_owned());
    }
    Ok(())
}

fn set_successor(
    renamed: &Renamed,
    values: &mut Values,
    notices: &mut Vec<Notice>,
) -> Result<(), String> {
    let old = renamed.flag.name;
    let (name, text, is_taken) = match renamed.successor {
        Successor::Flag(name) => (name, values.text(old).to_owned(), values.is_set(name)),
        Successor::DebugLevel if !values.bool(old) => return Ok(()),
        Successor::DebugLevel => ("log-level", "debug".to_owned(), values.is_set("log-level")),
        Successor::Gate(gate) => {
            let gates = values.text("feature-gates");
            let is_taken = FeatureGates::parse(gates)?.explicit(gate).is_some();
            let text = format!("{gates},{}={}", gate.name(), values.bool(old));
            ("feature-gates", text, is_taken)
        }
    };
    if is_taken {
        note_no_effect(notices, old, &format!("{name} replaces it"));
        return Ok(());
    }
    let flag = table::find(name).ok_or_else(|| format!("--{old} has no successor"))?;
    values.set(flag, &text)?;
    notices.push(Notice::info(
        "applied a flag of an older etcd to its successor",
        &[("flag", old), ("successor", name)],
    ));
    Ok(())
}

#[cfg(test)]
#[path = "older_etcd_tests.rs"]
mod tests;
