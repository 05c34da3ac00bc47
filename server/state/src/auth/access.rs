//! The permissions that a request needs, as one flat sequence.
//!
//! A transaction needs the permissions of its comparisons and of both branches at every depth,
//! whichever are executed. Returning previous values is a read. Attaching a key to a lease needs
//! write access to the keys that the lease already has.

use quoin_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest, request_op::Request,
};
use quoin_proto::quoinapipb::RevertRequest;

use super::Error;

/// Reading or writing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Reads keys.
    Read,
    /// Changes keys.
    Write,
}

/// Access to a key or a range. `range_end` is as in the API: empty for one key, `\0` for all
/// keys from `key` on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access<'a> {
    pub(crate) mode: Mode,
    pub(crate) key: &'a [u8],
    pub(crate) range_end: &'a [u8],
}

impl<'a> Access<'a> {
    /// Read access.
    pub fn read(key: &'a [u8], range_end: &'a [u8]) -> Self {
        Self {
            mode: Mode::Read,
            key,
            range_end,
        }
    }

    /// Write access.
    pub(crate) fn write(key: &'a [u8], range_end: &'a [u8]) -> Self {
        Self {
            mode: Mode::Write,
            key,
            range_end,
        }
    }
}

/// One requirement of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'a> {
    /// Access to keys that the request names.
    Keys(Access<'a>),
    /// Write access to every key attached to this lease.
    Lease(i64),
}

/// Checks one requirement.
pub(crate) type Check<'a> = &'a mut dyn FnMut(Need<'_>) -> Result<(), Error>;

/// A request on keys.
pub trait Accesses {
    /// Passes every requirement to `check`, and stops at the first error.
    fn try_for_each(&self, check: Check<'_>) -> Result<(), Error>;
}

impl Accesses for RangeRequest {
    fn try_for_each(&self, check: Check<'_>) -> Result<(), Error> {
        check(Need::Keys(Access::read(&self.key, &self.range_end)))
    }
}

impl Accesses for PutRequest {
    fn try_for_each(&self, check: Check<'_>) -> Result<(), Error> {
        check(Need::Keys(Access::write(&self.key, &[])))?;
        if self.lease != 0 {
            check(Need::Lease(self.lease))?;
        }
        if self.prev_kv {
            check(Need::Keys(Access::read(&self.key, &[])))?;
        }
        Ok(())
    }
}

impl Accesses for DeleteRangeRequest {
    fn try_for_each(&self, check: Check<'_>) -> Result<(), Error> {
        check(Need::Keys(Access::write(&self.key, &self.range_end)))?;
        if self.prev_kv {
            check(Need::Keys(Access::read(&self.key, &self.range_end)))?;
        }
        Ok(())
    }
}

/// Apply adds the leases, which it finds in the history.
impl Accesses for RevertRequest {
    fn try_for_each(&self, check: Check<'_>) -> Result<(), Error> {
        check(Need::Keys(Access::read(&self.key, &self.range_end)))?;
        check(Need::Keys(Access::write(&self.key, &self.range_end)))
    }
}

impl Accesses for TxnRequest {
    fn try_for_each(&self, check: Check<'_>) -> Result<(), Error> {
        for compare in &self.compare {
            check(Need::Keys(Access::read(&compare.key, &compare.range_end)))?;
        }
        for operation in self.success.iter().chain(&self.failure) {
            match &operation.request {
                Some(Request::RequestRange(range)) => range.try_for_each(check)?,
                Some(Request::RequestPut(put)) => put.try_for_each(check)?,
                Some(Request::RequestDeleteRange(delete)) => delete.try_for_each(check)?,
                Some(Request::RequestTxn(nested)) => nested.try_for_each(check)?,
                None => {}
            }
        }
        Ok(())
    }
}
