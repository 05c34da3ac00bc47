//! A storage in memory, for tests and the simulator.

use std::{collections::BTreeMap, io, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Storage, Upload};

/// Clones share their objects.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// The content by name.
    pub objects: Arc<Mutex<BTreeMap<String, Bytes>>>,
}

struct MemoryUpload {
    storage: Memory,
    name: String,
    content: Vec<u8>,
}

impl Storage for Memory {
    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        Ok(Box::new(MemoryUpload {
            storage: self.clone(),
            name: name.to_owned(),
            content: Vec::new(),
        }))
    }

    fn open(&self, name: &str, offset: u64) -> io::Result<Box<dyn io::Read + Send>> {
        let content = self.objects.lock().get(name).cloned();
        let mut reader = io::Cursor::new(content.ok_or(io::ErrorKind::NotFound)?);
        reader.set_position(offset);
        Ok(Box::new(reader))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        Ok(self.objects.lock().contains_key(name))
    }

    fn list(
        &self,
        folder: &str,
        (after, before): (&str, &str),
        visit: &mut dyn FnMut(&str, u64),
    ) -> io::Result<()> {
        for (path, content) in &*self.objects.lock() {
            let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
            if parent == folder && after < name && name < before {
                visit(name, content.len() as u64);
            }
        }
        Ok(())
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let objects = self.objects.lock();
        let tops = objects
            .keys()
            .filter_map(|name| Some(name.split_once('/')?.0.to_owned()));
        let mut folders: Vec<_> = tops.collect();
        folders.dedup();
        Ok(folders)
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        self.objects.lock().retain(|name, _| !names.contains(name));
        Ok(())
    }
}

impl io::Write for MemoryUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.content.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for MemoryUpload {
    fn finish(self: Box<Self>) -> io::Result<()> {
        self.storage
            .objects
            .lock()
            .insert(self.name, self.content.into());
        Ok(())
    }
}
