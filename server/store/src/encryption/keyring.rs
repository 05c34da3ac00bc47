//! A member's data keys: stored wrapped in `member/keyring`, and used to seal what it writes.
//!
//! A data key is durable before anything is sealed with it, and is never removed, so a rotation
//! rewrites this one file and nothing else.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::{ArcSwap, ArcSwapOption};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::{Buf as _, BufMut as _, Bytes};
use parking_lot::Mutex;
use quoin_base::atomic_file;
use quoin_raft::Cipher;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::Instant};

use super::{
    Error, KeyFile,
    secret::{SALT_BYTES, SECRET_BYTES, Salt, Secret, Subkey, TAG_BYTES, id_text},
};

const FILE_NAME: &str = "keyring";
const FORMAT: u32 = 1;
const FILE_BYTES_MAX: u64 = 1 << 20;
/// From here on a rotation only wraps the data keys anew.
const DATA_KEYS_MAX: usize = 4096;
/// Values sealed under one salt. Keeps the bytes under one AES key far from GCM's limits.
const SESSION_VALUES_MAX: u64 = 1 << 20;
/// Data key id, salt and counter in front of a ciphertext.
const HEADER_BYTES: usize = 4 + SALT_BYTES + 8;
const WRAP: &str = "quoin keyring 1";
const DATA: &str = "quoin data 1";

/// The data keys of one member. One task at a time may call the methods that write the file.
#[derive(Debug)]
pub struct Keyring {
    keys: ArcSwap<Keys>,
    /// The session that seals, and its next counter.
    writer: Mutex<(Arc<Session>, u64)>,
    /// The sessions that were read from last, by the first byte of their salts. The records of one
    /// list can be from all sessions in the store's life.
    readers: [ArcSwapOption<Session>; 256],
    /// See [`Cipher::older_key_uses`].
    older_key_uses: AtomicU64,
    /// When the member's last finished look at its key file began, and whether it has left the
    /// file's newest key in use.
    last_look: watch::Sender<Option<(Instant, bool)>>,
}

#[derive(Clone, Debug)]
struct Keys {
    wrapping: Secret,
    /// By id, oldest first; never empty. The last one seals.
    data: Vec<(u32, Secret)>,
    /// No file of the member holds plain text from before the keyring.
    is_converted: bool,
}

/// A data key under one salt.
#[derive(Debug)]
struct Session {
    key_id: u32,
    salt: Salt,
    key: Subkey,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    key: String,
    converted: bool,
    /// Base64 of a salt and the sealed data keys.
    data_keys: String,
}

impl Keyring {
    /// A keyring with one new data key. It is not on disk before [`Self::save`]. Blocks.
    pub fn new(file: &KeyFile) -> Self {
        file.sync();
        Self::of(Keys {
            wrapping: file.newest().clone(),
            data: vec![with_id(Secret::random())],
            is_converted: false,
        })
    }

    /// Reads the keyring in a member directory; `None` if the member is not encrypted.
    ///
    /// # Errors
    /// The key is missing or wrong, or the keyring is damaged.
    pub fn open(directory: &Path, file: Option<&KeyFile>) -> Result<Option<Self>, Error> {
        let (path, mut text) = (directory.join(FILE_NAME), Vec::new());
        match File::open(&path).and_then(|it| it.take(FILE_BYTES_MAX).read_to_end(&mut text)) {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                return Ok(None);
            }
            read => read.map_err(Error::io("read", &path))?,
        };
        let damaged = || Error::unreadable(&path, Error::DAMAGED);
        let stored: Stored = serde_json::from_slice(&text).map_err(|_| damaged())?;
        if stored.format != FORMAT {
            let reason = format!("it has format {}, this build reads {FORMAT}", stored.format);
            return Err(Error::unreadable(&path, reason));
        }
        let key_id = u64::from_str_radix(&stored.key, 16).map_err(|_| damaged())?;
        let wrapping = KeyFile::find(file, key_id, directory)?.clone();
        Ok(Some(Self::of(Keys {
            data: unwrap_keys(&wrapping, &stored.data_keys).ok_or_else(damaged)?,
            wrapping,
            is_converted: stored.converted,
        })))
    }

    /// Whether both have the same data keys under the same key of the key file.
    pub fn has_keys_of(&self, other: &Self) -> bool {
        let ids = |it: &Self| Vec::from_iter(it.keys.load().data.iter().map(|(id, _)| *id));
        self.key_id() == other.key_id() && ids(self) == ids(other)
    }

    fn of(keys: Keys) -> Self {
        let session = keys.new_session();
        Self {
            keys: ArcSwap::from_pointee(keys),
            writer: Mutex::new((session, 0)),
            readers: std::array::from_fn(|_| ArcSwapOption::empty()),
            older_key_uses: AtomicU64::new(0),
            last_look: watch::Sender::new(None),
        }
    }

    /// Writes the keyring into a member directory, durably. Blocks.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self, directory: &Path, is_converted: bool) -> Result<(), Error> {
        let keys = Keys {
            is_converted,
            ..Keys::clone(&self.keys.load())
        };
        self.replace(directory, keys)
    }

    /// Removes the keyring of a member directory in which nothing is sealed.
    pub fn remove(directory: &Path) -> Result<(), Error> {
        let path = directory.join(FILE_NAME);
        atomic_file::remove(&path).map_err(Error::io("remove", &path))
    }

    /// If the first key of `file` is another one, wraps the data keys with it and adds a data key
    /// for later writes. Returns whether it did. Blocks.
    ///
    /// # Errors
    /// The keyring cannot be written, or `file` lacks the present key. Such a file may be the
    /// wrong one, and the member would not start once the right one is back.
    pub fn rotate(&self, directory: &Path, file: &KeyFile) -> Result<bool, Error> {
        let mut keys = Keys::clone(&self.keys.load());
        if file.newest().id() == keys.wrapping.id() {
            return Ok(false);
        }
        KeyFile::find(Some(file), keys.wrapping.id(), directory)?;
        file.sync();
        keys.wrapping = file.newest().clone();
        let (id, key) = with_id(Secret::random());
        if keys.data.len() < DATA_KEYS_MAX && keys.data.iter().all(|(known, _)| *known != id) {
            keys.data.push((id, key));
        }
        let session = keys.new_session();
        self.replace(directory, keys)?;
        *self.writer.lock() = (session, 0);
        Ok(true)
    }

    /// Notes that a look at the key file has ended, and whether its newest key is in use.
    #[doc(hidden)]
    pub fn note_look(&self, began: Instant, is_current: bool) {
        self.last_look.send_replace(Some((began, is_current)));
    }

    /// Waits for a look that begins after this call. Returns whether the newest key is in use.
    #[doc(hidden)]
    pub async fn next_look(&self) -> bool {
        let (now, mut looks) = (Instant::now(), self.last_look.subscribe());
        let look = looks.wait_for(|look| look.is_some_and(|(began, _)| began >= now));
        let look = *look.await.expect("the keyring holds the sender");
        look.is_some_and(|(_, is_current)| is_current)
    }

    /// The id of the key that wraps the data keys.
    pub fn key_id(&self) -> String {
        id_text(self.keys.load().wrapping.id())
    }

    /// Whether the files from before the keyring have been rewritten.
    pub fn is_converted(&self) -> bool {
        self.keys.load().is_converted
    }

    fn replace(&self, directory: &Path, keys: Keys) -> Result<(), Error> {
        let salt: Salt = rand::random();
        let plain: Vec<u8> = keys.data.iter().flat_map(|(_, key)| key.0).collect();
        let mut wrapped = salt.to_vec();
        let key = keys.wrapping.derive(&salt, WRAP);
        key.seal(0, &[], &plain, &mut wrapped);
        let stored = Stored {
            format: FORMAT,
            key: id_text(keys.wrapping.id()),
            converted: keys.is_converted,
            data_keys: STANDARD.encode(wrapped),
        };
        let path = directory.join(FILE_NAME);
        let write = || atomic_file::write(&path, &serde_json::to_vec_pretty(&stored)?);
        write().map_err(Error::io("write", &path))?;
        self.keys.store(Arc::new(keys));
        Ok(())
    }

    /// A session and a counter that nothing has been sealed with.
    fn next_nonce(&self) -> (Arc<Session>, u64) {
        let mut writer = self.writer.lock();
        if writer.1 == SESSION_VALUES_MAX {
            *writer = (self.keys.load().new_session(), 0);
        }
        writer.1 += 1;
        (Arc::clone(&writer.0), writer.1 - 1)
    }

    fn session_of(&self, key_id: u32, salt: Salt) -> Option<Arc<Session>> {
        let reader = &self.readers[usize::from(salt[0])];
        if let Some(last) = reader.load_full()
            && (last.key_id, last.salt) == (key_id, salt)
        {
            return Some(last);
        }
        let keys = self.keys.load();
        let session = Session::new(keys.data.iter().find(|(id, _)| *id == key_id)?, salt);
        reader.store(Some(Arc::clone(&session)));
        Some(session)
    }
}

impl Cipher for Keyring {
    fn seal(&self, context: &[u8], plain: &[u8]) -> Bytes {
        let (session, counter) = self.next_nonce();
        let mut out = Vec::with_capacity(HEADER_BYTES + plain.len() + TAG_BYTES);
        out.put_u32_le(session.key_id);
        out.put_slice(&session.salt);
        out.put_u64_le(counter);
        session.key.seal(counter, context, plain, &mut out);
        out.into()
    }

    fn open(&self, context: &[u8], sealed: &[u8]) -> Result<Bytes, &'static str> {
        let parts = sealed.split_at_checked(HEADER_BYTES);
        let (mut header, ciphertext) = parts.ok_or("too short for a sealed value")?;
        let (key_id, mut salt) = (header.get_u32_le(), Salt::default());
        header.copy_to_slice(&mut salt);
        let session = self.session_of(key_id, salt);
        let session = session.ok_or("sealed with a data key that member/keyring does not have")?;
        if self
            .keys
            .load()
            .data
            .last()
            .is_some_and(|it| it.0 != key_id)
        {
            self.older_key_uses.fetch_add(1, Ordering::Relaxed);
        }
        let plain = (session.key).open(header.get_u64_le(), context, ciphertext.to_vec());
        plain
            .map(Bytes::from)
            .ok_or("its authentication tag is wrong")
    }

    fn older_key_uses(&self) -> u64 {
        self.older_key_uses.load(Ordering::Relaxed)
    }
}

impl Keys {
    fn new_session(&self) -> Arc<Session> {
        Session::new(&self.data[self.data.len() - 1], rand::random())
    }
}

impl Session {
    fn new((key_id, secret): &(u32, Secret), salt: Salt) -> Arc<Self> {
        let (key_id, key) = (*key_id, secret.derive(&salt, DATA));
        Arc::new(Self { key_id, salt, key })
    }
}

fn with_id(key: Secret) -> (u32, Secret) {
    ((key.id() >> 32) as u32, key)
}

fn unwrap_keys(wrapping: &Secret, encoded: &str) -> Option<Vec<(u32, Secret)>> {
    let wrapped = STANDARD.decode(encoded).ok()?;
    let (salt, sealed) = wrapped.split_first_chunk()?;
    let plain = wrapping.derive(salt, WRAP).open(0, &[], sealed.to_vec())?;
    let keys = plain.as_chunks::<SECRET_BYTES>().0.iter();
    let keys: Vec<_> = keys.map(|key| with_id(Secret(*key))).collect();
    (!keys.is_empty()).then_some(keys)
}
