//! diff

use quoin_client::proto::quoinapipb::{Change, DiffRequest};
use serde_json::{Value, json};

use crate::arguments::range;
use crate::connect::{self, Patience};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::output::{self, pair_json, plain};
use crate::past::comparison::{compare, key_of};
use crate::past::decode::{Decoded, Decoder};
use crate::past::moment::{self, Moment};
use crate::past::namespace::Namespace;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let ([prefix], Some(past)) = (&flags.arguments()[..], Moment::of_past_flag(flags, "from")?)
    else {
        return Err(Failure::arguments(
            "diff expects one prefix, and --from=<revision, time or backup file>",
        ));
    };
    let (is_json, keys_only) = (
        connect::printer(flags)?.is_json()?,
        flags.switch("keys-only")?,
    );
    let decoder = Decoder::of(flags, &["keys-only"])?;
    let later = Moment::of_past_flag(flags, "to")?;
    let client = connect::client(flags, Patience::Short).await?;
    moment::check_clock(flags, &["from", "to"], &client).await?;
    let (key, range_end) = range(prefix.clone(), None, true, false);
    let request = DiffRequest {
        key,
        range_end,
        keys_only,
        ..DiffRequest::default()
    };
    let mut found = compare(flags, &client, &past, later.as_ref(), request).await?;
    if let (Some(namespace), []) = (Namespace::of(flags)?, &found.changes[..]) {
        namespace.warn_if_absent(&client).await;
    }
    if keys_only {
        let sides = found
            .changes
            .iter_mut()
            .flat_map(|it| [&mut it.before, &mut it.after]);
        sides.flatten().for_each(|pair| pair.value.clear());
    }
    if is_json {
        let changes = found.changes.iter().map(|it| change_json(it, decoder));
        let changes: Vec<_> = changes.collect();
        return output::write_json(&json!({
            "from_revision": found.from_revision,
            "to_revision": found.to_revision,
            "changes": changes,
        }));
    }
    let print = |change| output::write(lines(change, keys_only, decoder).as_bytes());
    found.changes.iter().try_for_each(print)
}

fn change_json(change: &Change, decoder: Option<Decoder>) -> Value {
    let (before, after) = (change.before.as_ref(), change.after.as_ref());
    match decoder.map(|it| it.transition(before, after)) {
        Some(transition) => json!({
            "before": transition.before.as_ref().map(Decoded::json),
            "after": transition.after.as_ref().map(Decoded::json),
            "lease_gone": change.lease_gone,
            "changed_by": transition.authors(),
        }),
        None => json!({
            "before": before.map(pair_json),
            "after": after.map(pair_json),
            "lease_gone": change.lease_gone,
        }),
    }
}

fn lines(change: &Change, keys_only: bool, decoder: Option<Decoder>) -> String {
    let kind = match (&change.before, &change.after) {
        (None, _) => "created",
        (_, None) => "deleted",
        _ => "changed",
    };
    let heading = format!("{kind} {}", plain(&key_of(change)));
    if let Some(decoder) = decoder {
        let transition = decoder.transition(change.before.as_ref(), change.after.as_ref());
        return format!("{heading}{}\n{}", transition.byline(), transition.lines());
    }
    let mut text = heading + "\n";
    for (sign, pair) in [('-', &change.before), ('+', &change.after)] {
        match pair.as_ref().filter(|_| !keys_only) {
            Some(pair) if pair.lease == 0 => text += &format!("  {sign} {}\n", plain(&pair.value)),
            Some(pair) => {
                text += &format!("  {sign} {} (lease {:x})\n", plain(&pair.value), pair.lease)
            }
            None => {}
        }
    }
    text
}
