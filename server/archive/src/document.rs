//! Small JSON objects with a checksum: the owner, and a timeline's relations to others.

use std::io::{self, Read};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use xxhash_rust::xxh3::xxh3_64;

use crate::{Error, Storage};

/// The largest are a full lineage with 16 KiB, and a list of 80 bytes for each timeline.
const BYTES_MAX: u64 = 1 << 20;

#[derive(Serialize, Deserialize)]
struct Stored<T> {
    content: T,
    checksum: String,
}

/// `None` if the object is missing or damaged.
pub(crate) fn read<T: Serialize + DeserializeOwned>(
    storage: &dyn Storage,
    name: &str,
) -> Result<Option<T>, Error> {
    let stored = serde_json::from_slice::<Stored<T>>(&read_bytes(storage, name)?).ok();
    let whole = stored.filter(|it| it.checksum == checksum(name, &it.content));
    Ok(whole.map(|stored| stored.content))
}

pub(crate) fn write<T: Serialize>(
    storage: &dyn Storage,
    name: &str,
    content: &T,
) -> Result<(), Error> {
    let checksum = checksum(name, content);
    write_json(storage, name, &Stored { content, checksum })
}

/// Empty if the object is missing, and cut off if it is too long.
pub(crate) fn read_bytes(storage: &dyn Storage, name: &str) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let opened = storage.open(name, 0);
    match opened.and_then(|input| input.take(BYTES_MAX).read_to_end(&mut bytes)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        read => read.map(|_| bytes).map_err(Error::storage("read", name)),
    }
}

pub(crate) fn write_json(
    storage: &dyn Storage,
    name: &str,
    value: &impl Serialize,
) -> Result<(), Error> {
    let write = || {
        let mut upload = storage.create(name)?;
        upload.write_all(&serde_json::to_vec(value)?)?;
        upload.finish()
    };
    write().map_err(Error::storage("write", name))
}

fn checksum(name: &str, content: &impl Serialize) -> String {
    let text = serde_json::to_string(content).unwrap_or_default();
    format!("{:016x}", xxh3_64(format!("{name} {text}").as_bytes()))
}
