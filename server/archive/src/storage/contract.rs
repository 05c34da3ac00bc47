//! The test that every [`Storage`] must pass. It is public for the interop case with an S3 server.

use std::io;

use super::Storage;

/// Checks a storage that is empty. Choose `objects_count` and `large_bytes` so that a listing and
/// an object take several of its steps.
///
/// # Errors
/// The storage failed.
///
/// # Panics
/// The storage gave a wrong answer.
pub fn check(storage: &dyn Storage, objects_count: usize, large_bytes: usize) -> io::Result<()> {
    assert!(storage.folders()?.is_empty());
    assert_eq!(list(storage, "a/b", ("", "~"))?, []);
    assert!(!storage.exists("a/object")?);
    let absent = read(storage, "a/object").map_err(|error| error.kind());
    assert_eq!(absent, Err(io::ErrorKind::NotFound));
    check_uploads(storage, large_bytes)?;
    check_readers(storage, large_bytes)?;
    check_listings(storage, objects_count)
}

fn check_uploads(storage: &dyn Storage, large_bytes: usize) -> io::Result<()> {
    let large: Vec<_> = (0..large_bytes).map(|index| (index % 251) as u8).collect();
    let name = "a/object";
    for content in [&large, &large[1..], b"", b"small"] {
        let (mut finished, mut abandoned) = (storage.create(name)?, storage.create(name)?);
        write(storage, name, b"old")?;
        content
            .chunks(70_001)
            .try_for_each(|chunk| finished.write_all(chunk))?;
        finished.flush()?;
        abandoned.write_all(&vec![0; content.len()])?;
        assert!(read(storage, name)? == b"old", "visible too early");
        finished.finish()?;
        drop(abandoned);
        assert!(read(storage, name)? == content, "{} bytes", content.len());
        assert!(storage.exists(name)?);
    }
    assert!(!storage.exists("a/obj")?);
    let full = storage.read(name, &mut &mut [0; 2][..]);
    assert_eq!(
        full.map_err(|error| error.kind()),
        Err(io::ErrorKind::WriteZero)
    );
    Ok(())
}

fn check_readers(storage: &dyn Storage, large_bytes: usize) -> io::Result<()> {
    let large: Vec<_> = (0..large_bytes).map(|index| (index % 251) as u8).collect();
    let name = "a/object";
    write(storage, name, &large)?;
    for offset in [1, large_bytes - 1, large_bytes, large_bytes + 1] {
        let mut rest = Vec::new();
        storage.open(name, offset as u64)?.read_to_end(&mut rest)?;
        assert!(rest == large[offset.min(large_bytes)..], "from {offset}");
    }
    let absent = storage.open("a/absent", 1).err().map(|error| error.kind());
    assert_eq!(absent, Some(io::ErrorKind::NotFound));

    let (mut reader, mut content) = (storage.open(name, 0)?, vec![0; 2]);
    reader.read_exact(&mut content)?;
    write(storage, name, &vec![0; large_bytes])?;
    let is_whole = reader.read_to_end(&mut content).is_ok();
    assert!(large.starts_with(&content), "two versions are spliced");
    assert!(!is_whole || content.len() == large_bytes, "it ends early");
    Ok(())
}

fn check_listings(storage: &dyn Storage, objects_count: usize) -> io::Result<()> {
    let all: Vec<_> = (0..objects_count)
        .map(|index| (format!("{index:04}"), 2))
        .collect();
    let names: Vec<_> = all.iter().map(|(name, _)| format!("a/b/{name}")).collect();
    let others = ["a/b/deeper/0", "a/bb/0", "c/0", "top"];
    for name in names.iter().map(String::as_str).chain(others) {
        write(storage, name, b"xy")?;
    }
    assert_eq!(list(storage, "a/b", ("", "~"))?, all);
    assert_eq!(list(storage, "a/b", ("0000", "~"))?, all[1..]);
    assert_eq!(list(storage, "a/b", ("0001", "0004"))?, all[2..4]);
    assert_eq!(list(storage, "a/b", ("000", "0001~"))?, all[..2]);
    assert_eq!(list(storage, "", ("", "~"))?, [("top".to_owned(), 2)]);
    let mut folders = storage.folders()?;
    folders.sort();
    assert_eq!(folders, ["a", "c"]);

    storage.delete(&[])?;
    storage.delete(&names[2..])?;
    storage.delete(&["absent/0".into(), names[2].clone(), names[1].clone()])?;
    assert_eq!(list(storage, "a/b", ("", "~"))?, all[..1]);
    Ok(())
}

fn write(storage: &dyn Storage, name: &str, content: &[u8]) -> io::Result<()> {
    let mut upload = storage.create(name)?;
    upload.write_all(content)?;
    upload.finish()
}

fn read(storage: &dyn Storage, name: &str) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    storage.read(name, &mut content)?;
    Ok(content)
}

fn list(
    storage: &dyn Storage,
    folder: &str,
    between: (&str, &str),
) -> io::Result<Vec<(String, u64)>> {
    let mut found = Vec::new();
    storage.list(folder, between, &mut |name, bytes| {
        found.push((name.to_owned(), bytes))
    })?;
    found.sort();
    Ok(found)
}
