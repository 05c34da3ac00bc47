//! What the key index needs to know of a record, and its bytes.
//!
//! Kept beside every record, without the value, so that the key index can be
//! rebuilt at start without reading values. The byte form is the table "record
//! info" of docs/formats/backend.md; the revision is not part of it, because
//! whoever stores infos stores the revisions beside them.

use std::ops::Deref;

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
use quoin_base::revision::Revision;

/// One record without its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordInfo<Key = Bytes> {
    /// Names the record.
    pub revision: Revision,
    /// The key it is about.
    pub key: Key,
    /// Main revision that created the key's current life; 0 for a tombstone.
    pub create_revision: i64,
    /// Number of changes in this life; 0 for a tombstone.
    pub version: i64,
    /// Lease the key is attached to; 0 for none.
    pub lease: i64,
    /// Whether the record says that the key was deleted.
    pub tombstone: bool,
}

impl<Key: Deref<Target = [u8]>> RecordInfo<Key> {
    /// The info of the deletion of `key`.
    pub(crate) fn of_tombstone(revision: Revision, key: Key) -> Self {
        Self {
            revision,
            key,
            create_revision: 0,
            version: 0,
            lease: 0,
            tombstone: true,
        }
    }

    /// Length of the byte form.
    pub(crate) fn encoded_len(&self) -> usize {
        1 + encoded_len_varint(self.create_revision.cast_unsigned())
            + encoded_len_varint(self.version.cast_unsigned())
            + encoded_len_varint(self.lease.cast_unsigned())
            + encoded_len_varint(self.key.len() as u64)
            + self.key.len()
    }

    /// Appends the byte form.
    pub(crate) fn encode(&self, out: &mut impl BufMut) {
        out.put_u8(if self.tombstone { FLAG_TOMBSTONE } else { 0 });
        encode_varint(self.create_revision.cast_unsigned(), out);
        encode_varint(self.version.cast_unsigned(), out);
        encode_varint(self.lease.cast_unsigned(), out);
        encode_varint(self.key.len() as u64, out);
        out.put_slice(&self.key);
    }
}

impl RecordInfo {
    /// Reads one byte form off the front of `input`.
    ///
    /// # Errors
    ///
    /// What is wrong with the bytes, in words.
    pub(crate) fn decode(revision: Revision, input: &mut Bytes) -> Result<Self, &'static str> {
        let mut rest = &input[..];
        let info = RecordInfo::decode_borrowed(revision, &mut rest)?.shared_with(input);
        let length = input.len() - rest.len();
        input.advance(length);
        Ok(info)
    }
}

impl<'a> RecordInfo<&'a [u8]> {
    /// The same info with a key that shares `source`, in which it lies.
    pub(crate) fn shared_with(self, source: &Bytes) -> RecordInfo {
        RecordInfo {
            revision: self.revision,
            key: source.slice_ref(self.key),
            create_revision: self.create_revision,
            version: self.version,
            lease: self.lease,
            tombstone: self.tombstone,
        }
    }

    /// As [`RecordInfo::decode`], without counting references.
    pub(crate) fn decode_borrowed(
        revision: Revision,
        input: &mut &'a [u8],
    ) -> Result<Self, &'static str> {
        // Above, the place within a request has 32 bits.
        if revision.main < 0 || u32::try_from(revision.sub).is_err() {
            return Err("record info belongs to no possible revision");
        }
        if !input.has_remaining() {
            return Err("record info is missing");
        }
        let flags = input.get_u8();
        if flags & !FLAG_TOMBSTONE != 0 {
            return Err("record info has unknown flags");
        }
        let mut next = || decode_varint(input).map_err(|_| "record info has a bad number");
        let create_revision = next()?.cast_signed();
        let version = next()?.cast_signed();
        let lease = next()?.cast_signed();
        let key_len = next()?;
        if key_len > input.len() as u64 {
            return Err("record info has a truncated key");
        }
        let (key, rest) = input.split_at(key_len as usize);
        *input = rest;
        let tombstone = flags & FLAG_TOMBSTONE != 0;
        Ok(Self {
            revision,
            key,
            create_revision,
            version,
            lease,
            tombstone,
        })
    }
}

/// The record is a tombstone.
const FLAG_TOMBSTONE: u8 = 1;

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    #[test]
    fn an_impossible_revision_is_refused() {
        let mut bytes = Bytes::from_static(&[0; 5]);
        for (main, sub) in [(-1, 0), (2, -1), (2, 1 << 32)] {
            RecordInfo::decode(Revision::new(main, sub), &mut bytes.clone()).unwrap_err();
        }
        RecordInfo::decode(Revision::new(2, 1), &mut bytes).unwrap();
    }

    #[test]
    fn a_record_info_survives_encoding_and_truncation_is_an_error() {
        let info = RecordInfo {
            revision: Revision::new(9, 3),
            key: Bytes::from_static(b"alpha"),
            create_revision: 300,
            version: 2,
            lease: -1,
            tombstone: true,
        };
        let mut bytes = BytesMut::new();
        info.encode(&mut bytes);
        assert_eq!(bytes.len(), info.encoded_len());
        let bytes = bytes.freeze();
        assert_eq!(
            RecordInfo::decode(info.revision, &mut bytes.clone()),
            Ok(info.clone())
        );
        for cut in 0..bytes.len() {
            assert!(RecordInfo::decode(info.revision, &mut bytes.slice(..cut)).is_err());
        }
    }
}
