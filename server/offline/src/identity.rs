//! Reads and writes `member/identity.json` (docs/formats/identity.md).

use std::{fs, io, path::Path};

use quoin_base::atomic_file;
use quoin_raft::Origin;
use serde::{Deserialize, Serialize};

use crate::identity_error::IdentityError;

/// Name of the file below the member directory.
pub const FILE_NAME: &str = "identity.json";
/// Format of the file; another one is refused.
pub(crate) const FORMAT: u32 = 1;
/// The same fields in a halted directory. Releases that ignore `HALTED` refuse this number.
const HALTED_FORMAT: u32 = 2;

/// What the file says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ids {
    /// The id of the cluster.
    pub cluster_id: u64,
    /// The id of this member.
    pub member_id: u64,
    /// It joined a running cluster.
    pub joined: bool,
}

impl Ids {
    /// Reads the file in a member directory, if there is one.
    pub fn read(member_directory: &Path) -> Result<Option<Self>, IdentityError> {
        Ok(read(&member_directory.join(FILE_NAME))?.map(|(ids, _)| ids))
    }

    /// Reads the origin from the same file; unknown if there is none.
    pub fn read_origin(member_directory: &Path) -> Result<Origin, IdentityError> {
        let stored = read(&member_directory.join(FILE_NAME))?;
        Ok(stored.map(|(_, origin)| origin).unwrap_or_default())
    }

    /// Writes the file of a new member directory.
    pub fn write(self, member_directory: &Path, origin: &Origin) -> Result<(), IdentityError> {
        write(&member_directory.join(FILE_NAME), self, origin)
    }
}

/// The identity as stored; ids as lower-case hex, as tools show them.
#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    format: u32,
    cluster_id: String,
    member_id: String,
    /// It joined a running cluster. Absent in files of members that did not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    joined: bool,
    /// Absent while it is unknown. Older builds neither write nor read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    origin: Option<StoredOrigin>,
    /// See [`checksum`]. Older builds neither write nor read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    checksum: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct StoredOrigin {
    fingerprint: String,
    source: String,
}

/// Tells a changed digit from another member's file.
fn checksum(ids: Ids, origin: &Origin) -> String {
    format!("{:x}", ids.cluster_id ^ ids.member_id ^ origin.fingerprint)
}

fn damaged(path: &Path, reason: &impl ToString) -> IdentityError {
    IdentityError::Damaged {
        path: path.display().to_string(),
        reason: reason.to_string(),
    }
}

fn read_stored(path: &Path) -> Result<Option<Stored>, IdentityError> {
    match fs::read(path) {
        Ok(text) => decode(path, &text).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(failed(path, source)),
    }
}

fn decode(path: &Path, text: &[u8]) -> Result<Stored, IdentityError> {
    let stored: Stored = serde_json::from_slice(text).map_err(|e| damaged(path, &e))?;
    if stored.format > HALTED_FORMAT {
        return Err(IdentityError::Newer {
            path: path.display().to_string(),
            found: stored.format,
        });
    }
    if stored.format < FORMAT {
        return Err(damaged(
            path,
            &format!("format {} is not {FORMAT}", stored.format),
        ));
    }
    Ok(stored)
}

/// Reads the file at `path`; `None` if there is none.
pub fn read(path: &Path) -> Result<Option<(Ids, Origin)>, IdentityError> {
    read_stored(path)?.map(|it| verify(path, it)).transpose()
}

/// Whether two contents of the file are sound and name the same member, halted or not.
pub fn is_same(one: &[u8], other: &[u8]) -> bool {
    let path = Path::new(FILE_NAME);
    let read = |text| decode(path, text).and_then(|it| verify(path, it)).ok();
    read(one).is_some_and(|it| read(other) == Some(it))
}

fn verify(path: &Path, stored: Stored) -> Result<(Ids, Origin), IdentityError> {
    let id = |hex: &str| u64::from_str_radix(hex, 16).map_err(|e| damaged(path, &e));
    let ids = Ids {
        cluster_id: id(&stored.cluster_id)?,
        member_id: id(&stored.member_id)?,
        joined: stored.joined,
    };
    let origin = match stored.origin {
        Some(origin) => Origin {
            fingerprint: id(&origin.fingerprint)?,
            source: origin.source,
        },
        None => Origin::default(),
    };
    if stored
        .checksum
        .is_some_and(|it| it != checksum(ids, &origin))
    {
        return Err(damaged(path, &"its checksum does not match"));
    }
    Ok((ids, origin))
}

/// Writes the file, whole or not at all.
pub fn write(path: &Path, ids: Ids, origin: &Origin) -> Result<(), IdentityError> {
    let stored = Stored {
        format: FORMAT,
        cluster_id: format!("{:x}", ids.cluster_id),
        member_id: format!("{:x}", ids.member_id),
        joined: ids.joined,
        checksum: Some(checksum(ids, origin)),
        origin: (origin.fingerprint != 0).then(|| StoredOrigin {
            fingerprint: format!("{:016x}", origin.fingerprint),
            source: origin.source.clone(),
        }),
    };
    write_stored(path, &stored)
}

/// Closes a member directory to releases before 0.8.0, or opens it to them again.
pub fn set_halted(member_directory: &Path, is_halted: bool) -> Result<(), IdentityError> {
    let path = member_directory.join(FILE_NAME);
    let format = if is_halted { HALTED_FORMAT } else { FORMAT };
    match read_stored(&path)? {
        Some(stored) if stored.format != format => {
            write_stored(&path, &Stored { format, ..stored })
        }
        _ => Ok(()),
    }
}

fn write_stored(path: &Path, stored: &Stored) -> Result<(), IdentityError> {
    let written =
        || -> io::Result<()> { atomic_file::write(path, &serde_json::to_vec_pretty(stored)?) };
    written().map_err(|source| failed(path, source))
}

/// Adds the file's path to an I/O error.
pub fn failed(path: &Path, source: io::Error) -> IdentityError {
    IdentityError::Io {
        path: path.display().to_string(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_state::cluster::origin;

    #[test]
    fn what_was_written_is_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE_NAME);
        assert_eq!(read(&path).unwrap(), None);
        for (joined, origin) in [(false, origin::empty()), (true, Origin::default())] {
            let ids = Ids {
                cluster_id: u64::MAX,
                member_id: 7,
                joined,
            };
            write(&path, ids, &origin).unwrap();
            assert_eq!(read(&path).unwrap(), Some((ids, origin)));
            let text = fs::read_to_string(&path).unwrap();
            assert_eq!(text.contains("joined"), joined);
        }
    }

    #[test]
    fn a_halted_identity_differs_only_in_its_number() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE_NAME);
        let recorded = "{\n  \"format\": 2,\n  \"cluster_id\": \"a\",\n  \"member_id\": \"b\"\n}";
        fs::write(&path, recorded).unwrap();
        assert_eq!(read(&path).unwrap().unwrap().0.member_id, 0xb);
        for (is_halted, number) in [(false, "1"), (true, "2")] {
            set_halted(directory.path(), is_halted).unwrap();
            assert_eq!(
                fs::read_to_string(&path).unwrap(),
                recorded.replace('2', number)
            );
        }
    }

    #[test]
    fn a_damaged_file_is_refused_by_name() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE_NAME);
        for text in ["", "{}", r#"{"format":0,"cluster_id":"1","member_id":"2"}"#] {
            fs::write(&path, text).unwrap();
            let error = read(&path).unwrap_err().to_string();
            assert!(
                error.contains(FILE_NAME) && error.contains("damaged"),
                "{error}"
            );
        }
    }
    #[test]
    fn a_file_of_a_later_build_is_refused_by_number_and_not_called_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE_NAME);
        let text = r#"{"format":99,"cluster_id":"1","member_id":"2"}"#;
        fs::write(&path, text).unwrap();
        let error = read(&path).unwrap_err().to_string();
        assert!(error.contains("format 99, this build reads 1"), "{error}");
        assert!(!error.contains("damaged"), "{error}");
    }
}
