//! Builds the programs that a benchmark runs, unless a flag names them.
//!
//! An optimised generator measures the profile that people install. Any other generator, and one
//! that has `QUOIN_BIN_DIR` or `QUOIN_SERVER`, uses the same programs as the tests.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use quoin_tests::binaries as tested;

use crate::{Error, Result, error::ensure, progress::note};

/// Variables that name the programs of another build.
pub(crate) const OVERRIDES: [&str; 2] = ["QUOIN_BIN_DIR", "QUOIN_SERVER"];

/// Built together, as the packages are, so that their libraries have the same features.
const INSTALLED: [&str; 2] = ["quoin-server", "quoinctl"];

pub(crate) fn quoin() -> Result<PathBuf> {
    build(&INSTALLED, "quoin")?.map_or_else(|| Ok(tested::quoin()?), Ok)
}

pub(crate) fn quoinctl() -> Result<PathBuf> {
    build(&INSTALLED, "quoinctl")?.map_or_else(|| Ok(tested::quoinctl()?), Ok)
}

/// Built once, because every cluster of `field` asks for it.
pub(crate) fn slow_syncs() -> Result<PathBuf> {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    if let Some(path) = PATH.get() {
        return Ok(path.clone());
    }
    let path = build(&["quoin-interpose"], "slow-syncs")?.map_or_else(tested::slow_syncs, Ok)?;
    Ok(PATH.get_or_init(|| path).clone())
}

pub(crate) fn is_overridden() -> bool {
    OVERRIDES.iter().any(|name| env::var_os(name).is_some())
}

/// The root of the checkout.
pub(crate) fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().unwrap_or(package)
}

/// The profile of a program that lies where Cargo has put it.
pub(crate) fn profile_of(program: &Path) -> Option<&str> {
    match program.parent()?.file_name()?.to_str()? {
        "debug" => Some("dev"),
        name @ ("dist" | "release" | "faults" | "quick") => Some(name),
        _ => None,
    }
}

/// The target directory of `generator`, if that is an optimised build.
fn optimised_target(generator: &Path) -> Option<&Path> {
    let is_optimised = matches!(profile_of(generator)?, "dist" | "release" | "faults");
    generator.ancestors().nth(2).filter(|_| is_optimised)
}

/// Builds `packages` with the profile `dist`; `None` if the tests' programs are to be used.
fn build(packages: &[&str], program: &str) -> Result<Option<PathBuf>> {
    let generator = env::current_exe().map_err(Error::io("own executable"))?;
    let Some(target) = optimised_target(&generator).filter(|_| !is_overridden()) else {
        return Ok(None);
    };
    note(&format!("building {program} with the profile dist"));
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root());
    cargo.args(["build", "--locked", "--profile=dist", "--target-dir"]);
    cargo.arg(target);
    cargo.args(packages.iter().map(|name| format!("--package={name}")));
    // `cargo run` sets these. A build script that watches one would make a finished build stale.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    let status = cargo.status().map_err(Error::io("cargo build"))?;
    ensure(status.success(), || format!("{program} does not build"))?;
    Ok(Some(target.join("dist").join(program)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_optimised_generator_builds_what_people_install() {
        for path in ["t/release/bench", "t/dist/bench", "t/faults/bench"] {
            assert_eq!(optimised_target(Path::new(path)), Some(Path::new("t")));
        }
        for path in ["t/debug/bench", "t/quick/bench", "t/release/deps/test"] {
            assert_eq!(optimised_target(Path::new(path)), None);
        }
    }
}
