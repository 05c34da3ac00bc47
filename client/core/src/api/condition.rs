//! Conditions of transactions, written from left to right: key, field, relation.

use bytes::Bytes;

use super::range::copy;
use crate::{Compare, CompareResult};

/// The key of a condition; made by [`Compare::key`].
#[derive(Clone, Debug)]
#[must_use]
pub struct Subject(pub(super) Bytes);

/// The value of a key, to be compared as bytes. No comparison holds for a missing key.
#[derive(Clone, Debug)]
#[must_use]
pub struct Value(Bytes);

/// A numeric field of a key. It is 0 for a missing key.
#[derive(Clone, Debug)]
#[must_use]
pub struct Number {
    key: Bytes,
    compare: fn(Bytes, CompareResult, i64) -> Compare,
}

impl Subject {
    /// The key exists.
    pub fn exists(self) -> Compare {
        Compare::exists(self.0)
    }

    /// The key does not exist.
    pub fn missing(self) -> Compare {
        Compare::missing(self.0)
    }

    /// Its value.
    pub fn value(self) -> Value {
        Value(self.0)
    }

    /// The number of writes since its creation.
    pub fn version(self) -> Number {
        self.number(Compare::version)
    }

    /// The revision of its creation.
    pub fn create_revision(self) -> Number {
        self.number(Compare::create_revision)
    }

    /// The revision of its last write.
    pub fn mod_revision(self) -> Number {
        self.number(Compare::mod_revision)
    }

    /// The id of its lease.
    pub fn lease(self) -> Number {
        self.number(Compare::lease)
    }

    fn number(self, compare: fn(Bytes, CompareResult, i64) -> Compare) -> Number {
        let key = self.0;
        Number { key, compare }
    }
}

/// The four relations, as methods that call `compare`.
macro_rules! relations {
    ($other:ty) => {
        /// Holds if the field is equal to `other`.
        pub fn equals(self, other: $other) -> Compare {
            self.compare(CompareResult::Equal, other)
        }

        /// Holds if the field is not equal to `other`.
        pub fn differs_from(self, other: $other) -> Compare {
            self.compare(CompareResult::NotEqual, other)
        }

        /// Holds if the field is less than `other`.
        pub fn less_than(self, other: $other) -> Compare {
            self.compare(CompareResult::Less, other)
        }

        /// Holds if the field is greater than `other`.
        pub fn greater_than(self, other: $other) -> Compare {
            self.compare(CompareResult::Greater, other)
        }
    };
}

impl Value {
    relations!(impl AsRef<[u8]>);

    fn compare(self, result: CompareResult, other: impl AsRef<[u8]>) -> Compare {
        Compare::value(self.0, result, copy(other))
    }
}

impl Number {
    relations!(i64);

    fn compare(self, result: CompareResult, other: i64) -> Compare {
        (self.compare)(self.key, result, other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CompareResult::{Equal, Greater, Less, NotEqual};

    #[test]
    fn each_field_and_relation_is_the_one_that_it_names() {
        let key = || Compare::key(String::from("k").as_str());
        let version = Compare::version("k", Less, 1);
        assert_eq!(key().version().less_than(1), version);
        let created = Compare::create_revision("k", Greater, 2);
        assert_eq!(key().create_revision().greater_than(2), created);
        let modified = Compare::mod_revision("k", Equal, 3);
        assert_eq!(key().mod_revision().equals(3), modified);
        let lease = Compare::lease("k", NotEqual, 4);
        assert_eq!(key().lease().differs_from(4), lease);
        assert_eq!(key().value().equals("v"), Compare::value("k", Equal, "v"));
    }
}
