//! Key derivation and the AEAD, both from aws-lc: HKDF-SHA-256 and AES-256-GCM.

use std::fmt;

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce},
    hkdf::{self, HKDF_SHA256},
    hmac,
};

pub(super) const SECRET_BYTES: usize = 32;
pub(super) const SALT_BYTES: usize = 16;
pub(super) const TAG_BYTES: usize = 16;

pub(super) type Salt = [u8; SALT_BYTES];

/// A key of a key file, or a data key. It is only ever an input of derivations.
#[derive(Clone)]
pub(super) struct Secret(pub(super) [u8; SECRET_BYTES]);

/// An AES key for one salt. The caller must never seal twice with the same counter.
#[derive(Debug)]
pub(super) struct Subkey(LessSafeKey);

impl Secret {
    /// Draws from `rand`'s cryptographic generator, which the system seeds.
    pub(super) fn random() -> Self {
        Self(rand::random())
    }

    /// A public name of the key.
    pub(super) fn id(&self) -> u64 {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), b"quoin key id");
        let start = tag.as_ref().first_chunk().copied();
        u64::from_be_bytes(start.unwrap_or_default())
    }

    pub(super) fn derive(&self, salt: &Salt, purpose: &str) -> Subkey {
        let extracted = hkdf::Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let info = [purpose.as_bytes()];
        let expanded = extracted.expand(&info, &AES_256_GCM);
        let key = expanded.expect("HKDF gives up to 255 times the 32 bytes asked for");
        Subkey(LessSafeKey::new(key.into()))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Secret({})", id_text(self.id()))
    }
}

impl Subkey {
    /// Appends the ciphertext of `plain` and its tag to `out`.
    pub(super) fn seal(&self, counter: u64, context: &[u8], plain: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(plain);
        let (nonce, context) = (nonce(counter), Aad::from(context));
        let tag = (self.0).seal_in_place_separate_tag(nonce, context, &mut out[start..]);
        let tag = tag.expect("GCM takes 64 GiB, far more than an entry or a row");
        out.extend_from_slice(tag.as_ref());
    }

    /// The plain text; `None` if ciphertext, tag, counter or context are not those of `seal`.
    pub(super) fn open(
        &self,
        counter: u64,
        context: &[u8],
        mut sealed: Vec<u8>,
    ) -> Option<Vec<u8>> {
        let opened = (self.0).open_in_place(nonce(counter), Aad::from(context), &mut sealed);
        let length = opened.ok()?.len();
        sealed.truncate(length);
        Some(sealed)
    }
}

/// A key's id as messages and files show it.
pub(super) fn id_text(id: u64) -> String {
    format!("{id:016x}")
}

fn nonce(counter: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&counter.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}
