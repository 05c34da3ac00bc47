//! The requests of get, put and del, on the command line or within a transaction.

use std::io::Read;

use quoin_client::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quoin_client::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};

use crate::arguments::{exclusive, lease_id, range, serializable};
use crate::failure::{Failure, STATUS_FEATURE};
use crate::flags::Flags;

/// The request that arguments and flags describe; also an operation of txn.
pub(crate) fn get(flags: Flags<'_>) -> Result<RangeRequest, Failure> {
    let mut arguments = flags.arguments().into_iter();
    let Some(key) = arguments.next() else {
        let text = "get command needs one argument as key and an optional argument as range_end";
        return Err(Failure::arguments(text));
    };
    let (prefix, from_key) = (flags.switch("prefix")?, flags.switch("from-key")?);
    let (keys_only, count_only) = (flags.switch("keys-only")?, flags.switch("count-only")?);
    exclusive(prefix && from_key, "prefix", "from-key")?;
    exclusive(keys_only && count_only, "keys-only", "count-only")?;
    let serializable = serializable(flags.text("consistency"))?;
    let end = arguments.next();
    if end.is_some() && (prefix || from_key) {
        let text =
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";
        return Err(Failure::arguments(text));
    }
    let (key, range_end) = range(key, end, prefix, from_key);
    let (order, target) = sort(flags.text("order"), flags.text("sort-by"))?;
    let (min_create, max_create) = bounds(flags, "create", "Create")?;
    let (min_mod, max_mod) = bounds(flags, "mod", "Mod")?;
    Ok(RangeRequest {
        key,
        range_end,
        limit: flags.integer("limit")?,
        revision: flags.integer("rev")?.max(0),
        sort_order: order.into(),
        sort_target: target.into(),
        serializable,
        keys_only,
        count_only,
        min_mod_revision: min_mod,
        max_mod_revision: max_mod,
        min_create_revision: min_create,
        max_create_revision: max_create,
    })
}

fn sort(order: &str, target: &str) -> Result<(SortOrder, SortTarget), Failure> {
    let bad = |what, value| Failure::new(STATUS_FEATURE, format!("bad sort {what} {value}"));
    let sort_order = match order.to_uppercase().as_str() {
        "" => SortOrder::None,
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        _ => return Err(bad("order", order)),
    };
    let sort_target = match target.to_uppercase().as_str() {
        "" | "KEY" => SortTarget::Key,
        "CREATE" => SortTarget::Create,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => return Err(bad("target", target)),
    };
    // Keys come in ascending order anyway.
    match (sort_target, sort_order) {
        (SortTarget::Key, SortOrder::Ascend) => Ok((SortOrder::None, sort_target)),
        _ => Ok((sort_order, sort_target)),
    }
}

/// `--min-<what>-rev` and `--max-<what>-rev`.
fn bounds(flags: Flags<'_>, what: &str, title: &str) -> Result<(i64, i64), Failure> {
    let min = flags.integer(&format!("min-{what}-rev"))?.max(0);
    let max = flags.integer(&format!("max-{what}-rev"))?.max(0);
    match max > 0 && min > max {
        true => Err(Failure::new(
            STATUS_FEATURE,
            format!("getMin{title}Rev(={min}) > getMax{title}Rev(={max})"),
        )),
        false => Ok((min, max)),
    }
}

/// The request that arguments, flags and standard input describe; also an
/// operation of txn.
pub(crate) fn put(flags: Flags<'_>) -> Result<PutRequest, Failure> {
    let mut arguments = flags.arguments().into_iter();
    let Some(key) = arguments.next() else {
        return Err(Failure::arguments(NO_VALUE));
    };
    let given = arguments.next();
    let ignore_value = flags.switch("ignore-value")?;
    if ignore_value && given.is_some() {
        let text = "put command needs only 1 argument when 'ignore-value' is set";
        return Err(Failure::arguments(text));
    }
    let value = match (ignore_value, given) {
        (true, _) => Vec::new(),
        (false, Some(value)) => value,
        (false, None) => value_from_stdin()?,
    };
    let lease = lease_id(flags.text("lease")).map_err(|reason| {
        Failure::arguments(format!("bad lease ID ({reason}), expecting ID in Hex"))
    })?;
    Ok(PutRequest {
        key: key.into(),
        value: value.into(),
        lease,
        prev_kv: flags.switch("prev-kv")?,
        ignore_value,
        ignore_lease: flags.switch("ignore-lease")?,
    })
}

fn value_from_stdin() -> Result<Vec<u8>, Failure> {
    let mut value = Vec::new();
    let read = std::io::stdin().lock().read_to_end(&mut value);
    match read.is_ok() && !value.is_empty() {
        true => Ok(value),
        false => Err(Failure::arguments(NO_VALUE)),
    }
}

const NO_VALUE: &str = "put command needs 1 argument and input from stdin or 2 arguments";

/// The request that arguments and flags describe; also an operation of txn.
pub(crate) fn del(flags: Flags<'_>) -> Result<DeleteRangeRequest, Failure> {
    let arguments = flags.arguments();
    let (key, end) = match &arguments[..] {
        [key] => (key.clone(), None),
        [key, end] => (key.clone(), Some(end.clone())),
        _ => {
            let text =
                "del command needs one argument as key and an optional argument as range_end";
            return Err(Failure::arguments(text));
        }
    };
    let (prefix, from_key) = (flags.switch("prefix")?, flags.switch("from-key")?);
    exclusive(prefix && from_key, "prefix", "from-key")?;
    if end.is_some() && (prefix || from_key) {
        let text =
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";
        return Err(Failure::arguments(text));
    }
    let (key, range_end) = range(key, end, prefix, from_key);
    Ok(DeleteRangeRequest {
        key,
        range_end,
        prev_kv: flags.switch("prev-kv")?,
    })
}
