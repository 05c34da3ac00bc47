//! Folders of inputs: the committed ones, those that a campaign adds, findings.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::Target;
use crate::{Error, Result};

/// The committed inputs of a target.
#[must_use]
pub fn committed(target: &Target) -> PathBuf {
    quoin_tests::golden::testdata()
        .join("fuzz")
        .join(target.name)
}

/// The inputs in a folder, by name; none if there is no such folder.
///
/// # Errors
/// One cannot be read.
pub fn read(folder: &Path) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut inputs = BTreeMap::new();
    let Ok(files) = fs::read_dir(folder) else {
        return Ok(inputs);
    };
    for file in files {
        let file = file.map_err(Error::io("folder of inputs"))?;
        let name = file.file_name().to_string_lossy().into_owned();
        let bytes = fs::read(file.path()).map_err(Error::io("input"))?;
        inputs.insert(name, bytes);
    }
    Ok(inputs)
}

/// Writes an input below a name made of its content; returns where.
///
/// # Errors
/// The folder cannot be written to.
pub fn write(folder: &Path, prefix: &str, input: &[u8]) -> Result<PathBuf> {
    fs::create_dir_all(folder).map_err(Error::io("folder of inputs"))?;
    let path = folder.join(format!("{prefix}{}", name(input)));
    fs::write(&path, input).map_err(Error::io("input"))?;
    Ok(path)
}

/// A name for an input: the same bytes have the same.
#[must_use]
pub fn name(input: &[u8]) -> String {
    // FNV-1a: any hash does.
    let hash = input.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    format!("{hash:016x}")
}
