//! Converts YAML to JSON values by the rules of etcd's YAML library.
//!
//! The text is UTF-8, or UTF-16 with a byte order mark; UTF-8 may have one too. Only the first
//! document counts, and tags are dropped. Keys and merges (`<<`) apply in the order of the text,
//! so the last one wins; within a list of merged maps the first one wins.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;

use serde::de::{
    self, DeserializeSeed, EnumAccess, MapAccess, SeqAccess, VariantAccess as _, Visitor,
};
use serde_json::{Map, Value};

/// Memory that the values may take once aliases are expanded.
const EXPANDED_BYTES_MAX: usize = 16 << 20;

/// The first document of a file.
#[derive(Debug)]
pub(super) struct Document {
    pub(super) root: Value,
    /// Keys whose value a repeated key or a later merge replaced.
    pub(super) replaced_keys: BTreeSet<String>,
    /// Whether another document with content follows.
    pub(super) has_more: bool,
}

pub(super) fn parse(bytes: &[u8]) -> Result<Document, String> {
    let text = decode(bytes)?;
    let converter = Converter::default();
    let mut documents = serde_yaml_ng::Deserializer::from_str(&text);
    let root = documents.next().map(|first| converter.deserialize(first));
    let root = root.transpose().map_err(|error| error.to_string())?;
    let second = documents.next();
    let second = second.map(|second| Converter::default().deserialize(second));
    Ok(Document {
        root: root.unwrap_or_default(),
        replaced_keys: converter.replaced_keys.into_inner(),
        has_more: !matches!(second, None | Some(Ok(Value::Null))),
    })
}

fn decode(bytes: &[u8]) -> Result<String, String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = rest.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16(&units).map_err(|error| error.to_string())
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).map_err(|error| {
            let valid = rest.iter().take(error.utf8_error().valid_up_to());
            let line = valid.filter(|byte| **byte == b'\n').count() + 1;
            format!("line {line} is not UTF-8; save the file as UTF-8")
        }),
    }
}

#[derive(Default)]
struct Converter {
    expanded_bytes: Cell<usize>,
    replaced_keys: RefCell<BTreeSet<String>>,
}

impl Converter {
    fn count<E: de::Error>(&self, bytes: usize) -> Result<(), E> {
        self.expanded_bytes.set(self.expanded_bytes.get() + bytes);
        if self.expanded_bytes.get() > EXPANDED_BYTES_MAX {
            return Err(E::custom("document contains excessive aliasing"));
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &Converter {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.count(size_of::<Value>())?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &Converter {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value; put a number of more than 64 bits in quotes")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    /// A float, as with etcd.
    fn visit_u128<E: de::Error>(self, value: u128) -> Result<Value, E> {
        self.visit_f64(value as f64)
    }

    /// JSON has no infinity; as null it would select the default.
    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        let number = serde_json::Number::from_f64(value);
        Ok(number.map_or_else(|| value.to_string().into(), Value::Number))
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Value, E> {
        self.count(value.len())?;
        Ok(value.into())
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Value, A::Error> {
        tagged.variant::<String>()?.1.newtype_variant_seed(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(element) = elements.next_element_seed(self)? {
            list.push(element);
        }
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        // Replacing a merged value is the purpose of a merge, and is not reported.
        let mut own_keys = BTreeSet::new();
        while let Some((key, value)) = entries.next_entry_seed(self, self)? {
            let key = key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            let additions = match key.as_str() {
                "<<" => merged(value).map_err(de::Error::custom)?,
                _ => Map::from_iter([(key.clone(), value)]),
            };
            for (key, value) in additions {
                if own_keys.contains(&key) && map.get(&key) != Some(&value) {
                    self.replaced_keys.borrow_mut().insert(key.clone());
                }
                map.insert(key, value);
            }
            own_keys.insert(key);
        }
        Ok(map.into())
    }
}

/// The entries that the value of a merge key adds.
fn merged(value: Value) -> Result<Map<String, Value>, &'static str> {
    let sources = match value {
        Value::Array(list) => list,
        other => vec![other],
    };
    let mut all = Map::new();
    for source in sources.into_iter().rev() {
        let Value::Object(map) = source else {
            return Err("map merge requires map or sequence of maps as the value");
        };
        all.extend(map);
    }
    Ok(all)
}
