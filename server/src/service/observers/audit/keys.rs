//! Chooses the operations that a line lists under `keys`.
//!
//! A transaction can name more keys than a line has room for. The writes that changed a key come
//! first, so that a client cannot hide one behind operations without effect.

use quoin_proto::etcdserverpb::{TxnRequest, request_op::Request};

use super::fields::{Fields, TEXT_BYTES_MAX};
use crate::service::observers::subject::{KeyUse, Subject};

/// Operations that a line lists.
const KEYS_MAX: usize = 256;
/// Bytes of keys after which a line lists no further operation that changed nothing.
const KEYS_BYTES_MAX: usize = 16 << 10;

/// A list in the making.
#[derive(Default)]
struct List {
    entries: Vec<Fields>,
    /// Places that are kept for writes that changed a key and are still to come.
    reserved_count: usize,
    bytes: usize,
    is_cut: bool,
}

/// Lists the writes of `subject`, or its reads, in their order. Returns whether some are left out.
pub(super) fn set_first(fields: &mut Fields, subject: Subject<'_>, are_writes: bool) -> bool {
    let mut list = List::default();
    subject.for_each_key(&mut |used| {
        if used.is_write == are_writes {
            list.offer(used, false);
        }
        !list.is_cut
    });
    list.finish(fields)
}

/// Lists the writes of `txn` that changed a key, and as many others as fit. `steps` is as in
/// [`crate::service::notes::Effect`]; where it is empty, the outcome is unknown and any write
/// may have.
pub(super) fn set_changed(fields: &mut Fields, txn: &TxnRequest, steps: &[bool]) {
    let mut list = List::default();
    let mut count = |_: KeyUse<'_>, has_changed| list.reserved_count += usize::from(has_changed);
    for_each_write(txn, None, Some(&mut steps.iter()), &mut count);
    let mut offer = |used: KeyUse<'_>, has_changed| list.offer(used, has_changed);
    for_each_write(txn, None, Some(&mut steps.iter()), &mut offer);
    list.finish(fields);
}

/// Shows each write to `visit`, with whether it changed a key. `steps` is `None` inside a branch
/// that was not taken.
fn for_each_write(
    txn: &TxnRequest,
    outer: Option<&'static str>,
    mut steps: Option<&mut std::slice::Iter<'_, bool>>,
    visit: &mut dyn FnMut(KeyUse<'_>, bool),
) {
    let succeeded = steps.as_mut().and_then(|steps| steps.next().copied());
    for (operations, name) in [(&txn.success, "success"), (&txn.failure, "failure")] {
        let is_taken = succeeded.is_none_or(|succeeded| succeeded == (name == "success"));
        let branch = outer.or(Some(name));
        for operation in operations {
            let steps = steps.as_deref_mut().filter(|_| is_taken);
            let write = match &operation.request {
                Some(Request::RequestPut(put)) => Subject::Put(put),
                Some(Request::RequestDeleteRange(delete)) => Subject::Delete(delete),
                Some(Request::RequestTxn(nested)) => {
                    for_each_write(nested, branch, steps, visit);
                    continue;
                }
                Some(Request::RequestRange(_)) | None => continue,
            };
            let has_changed = steps.is_some_and(|steps| steps.next() != Some(&false));
            write.for_each_key(&mut |used| {
                visit(KeyUse { branch, ..used }, has_changed);
                true
            });
        }
    }
}

impl List {
    fn offer(&mut self, used: KeyUse<'_>, has_changed: bool) {
        let has_room = match has_changed {
            true => self.entries.len() < KEYS_MAX,
            false => {
                self.entries.len() + self.reserved_count < KEYS_MAX && self.bytes <= KEYS_BYTES_MAX
            }
        };
        self.reserved_count -= usize::from(has_changed);
        if !has_room {
            self.is_cut = true;
            return;
        }
        self.bytes += used.key.len().min(TEXT_BYTES_MAX) + used.range_end.len().min(TEXT_BYTES_MAX);
        let mut entry = Fields::of_range(used.key, used.range_end);
        entry.set("op", used.operation);
        entry.set("branch", used.branch);
        self.entries.push(entry);
    }

    fn finish(self, fields: &mut Fields) -> bool {
        fields.set_flag("keys_cut", self.is_cut);
        fields.set("keys", self.entries);
        self.is_cut
    }
}
