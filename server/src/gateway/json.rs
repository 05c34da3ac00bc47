//! Converts one message between JSON and protobuf, by protobuf's JSON mapping.

use bytes::Bytes;
use prost::{
    Message as _,
    encoding::{DecodeContext, decode_key, skip_field},
};
use prost_reflect::{
    DeserializeOptions, DynamicMessage, Kind, MessageDescriptor, SerializeOptions,
};
use serde_json::Value;
use tonic::Status;

use super::error;
use crate::ops::BoxError;

/// Unknown fields and unknown enum names are ignored.
const READING: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
/// Fields are named as in the definitions, not in lowerCamelCase.
const WRITING: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// Messages above this size are converted field by field. A `DynamicMessage` takes several
/// hundred bytes per nested message, which a range of a million keys cannot afford at once.
pub(super) const WHOLE_BYTES_MAX: usize = 256 * 1024;

/// The protobuf encoding of the JSON object `json`.
///
/// # Errors
/// `json` is malformed, or does not fit `kind`.
pub(super) fn to_protobuf(kind: MessageDescriptor, json: &[u8]) -> Result<Vec<u8>, Status> {
    let mut parser = serde_json::Deserializer::from_slice(json);
    let message = DynamicMessage::deserialize_with_options(kind.clone(), &mut parser, &READING);
    // The decoder refuses line breaks in base64. They are rare, so they cost a second pass.
    let message = message.or_else(|cause| {
        if !cause.to_string().starts_with("invalid base64") {
            return Err(cause);
        }
        let mut tree = serde_json::from_slice(json)?;
        remove_line_breaks(&Kind::Message(kind.clone()), &mut tree);
        DynamicMessage::deserialize_with_options(kind, tree, &READING)
    });
    let message = message.map_err(|cause| error::malformed(&cause))?;
    Ok(message.encode_to_vec())
}

/// Removes CR and LF from the `bytes` fields in `value`. Source: Go's base64 decoder skips them.
fn remove_line_breaks(kind: &Kind, value: &mut Value) {
    match (kind, value) {
        (_, Value::Array(elements)) => {
            for element in elements {
                remove_line_breaks(kind, element);
            }
        }
        (Kind::Bytes, Value::String(text)) => text.retain(|it| !matches!(it, '\r' | '\n')),
        (Kind::Message(message), Value::Object(members)) => {
            for (name, member) in members {
                let field = message.get_field_by_json_name(name);
                if let Some(field) = field.or_else(|| message.get_field_by_name(name)) {
                    remove_line_breaks(&field.kind(), member);
                }
            }
        }
        _ => {}
    }
}

/// Appends the JSON form of `encoded` to `out`, field by field above `whole_bytes_max`. The
/// elements of a repeated field must be adjacent, as every encoder in the server writes them.
///
/// # Errors
/// `encoded` is not a message of `kind`.
pub(super) fn write(
    kind: &MessageDescriptor,
    encoded: Bytes,
    whole_bytes_max: usize,
    out: &mut Vec<u8>,
) -> Result<(), BoxError> {
    if encoded.len() <= whole_bytes_max {
        return write_whole(kind, encoded, out);
    }
    let mut rest = encoded;
    let mut separator = "";
    out.push(b'{');
    while !rest.is_empty() {
        let (number, mut run) = take_run(&mut rest)?;
        let field = kind.get_field(number).ok_or("unknown field")?;
        let Some(nested) = field.kind().as_message().cloned() else {
            let mut object = Vec::new();
            write_whole(kind, run, &mut object)?;
            if let [b'{', member @ .., b'}'] = object.as_slice()
                && !member.is_empty()
            {
                out.extend_from_slice(std::mem::replace(&mut separator, ",").as_bytes());
                out.extend_from_slice(member);
            }
            continue;
        };
        let (open, close) = if field.is_list() {
            ("[", "]")
        } else {
            ("", "")
        };
        out.extend_from_slice(format!("{separator}\"{}\":{open}", field.name()).as_bytes());
        while !run.is_empty() {
            let (_, wire_type) = decode_key(&mut run)?;
            let mut element = Bytes::new();
            let context = DecodeContext::default();
            prost::encoding::bytes::merge(wire_type, &mut element, &mut run, context)?;
            write(&nested, element, whole_bytes_max, out)?;
            out.extend((!run.is_empty()).then_some(b','));
        }
        out.extend_from_slice(close.as_bytes());
        separator = ",";
    }
    out.push(b'}');
    Ok(())
}

fn write_whole(
    kind: &MessageDescriptor,
    encoded: Bytes,
    out: &mut Vec<u8>,
) -> Result<(), BoxError> {
    let message = DynamicMessage::decode(kind.clone(), encoded)?;
    message.serialize_with_options(&mut serde_json::Serializer::new(out), &WRITING)?;
    Ok(())
}

/// Takes the first field off `encoded`, with all its adjacent repetitions.
fn take_run(encoded: &mut Bytes) -> Result<(u32, Bytes), BoxError> {
    let key_at = |mut bytes: &[u8]| decode_key(&mut bytes);
    let (number, _) = key_at(encoded)?;
    let mut rest = &encoded[..];
    while !rest.is_empty() && key_at(rest)?.0 == number {
        let (_, wire_type) = decode_key(&mut rest)?;
        skip_field(wire_type, number, &mut rest, DecodeContext::default())?;
    }
    let length = encoded.len() - rest.len();
    Ok((number, encoded.split_to(length)))
}
