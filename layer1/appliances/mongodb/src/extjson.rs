//! Converts between BSON and MongoDB's Extended JSON, without loss. The crate `bson` reads documents and converts
//! single values. Its conversion of whole documents is not used, because it has no depth limit and is lossy.
//!
//! Commands are written with `json!`, and archives describe their collections in Extended JSON, so one representation
//! serves both. The documents of apps are never converted: they are copied as bytes.
//!
//! Extended JSON cannot express every value that a view or validator may contain, such as a document with duplicate keys
//! or one that looks like a number. Such a value becomes `{"$bson": BASE64}`, with its type byte and its encoding.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bson::spec::{BinarySubtype, ElementType};
use bson::{Binary, Bson, RawDocument, RawDocumentBuf, doc};
use serde_json::{Map, Value, json};

/// Deeper values stay encoded, because the JSON parser accepts 128 levels.
const MAX_DEPTH: usize = 100;
const DOCUMENT: u8 = ElementType::EmbeddedDocument as u8;
const ARRAY: u8 = ElementType::Array as u8;
const ENCODED: &str = "$bson";
/// The keys that make an object stand for a value of another type.
const TYPE_KEYS: [&str; 16] = [
    ENCODED,
    "$binary",
    "$code",
    "$date",
    "$dbPointer",
    "$maxKey",
    "$minKey",
    "$numberDecimal",
    "$numberDouble",
    "$numberInt",
    "$numberLong",
    "$oid",
    "$regularExpression",
    "$symbol",
    "$timestamp",
    "$undefined",
];

/// Bytes that are not BSON, or JSON that has no BSON form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid BSON document")]
pub struct Invalid;

pub fn decode(document: &[u8]) -> Result<Value, Invalid> {
    decode_value(DOCUMENT, document, 0).ok_or(Invalid)
}

pub fn encode(document: &Value) -> Result<Vec<u8>, Invalid> {
    let mut bytes = Vec::new();
    encode_document(document.as_object().ok_or(Invalid)?, &mut bytes).ok_or(Invalid)?;
    Ok(bytes)
}

/// A number of any BSON type but decimal, without its fraction.
pub fn integer(value: &Value) -> Option<i64> {
    let double = || value["$numberDouble"].as_str()?.parse::<f64>().ok().map(|n| n as i64);
    value.as_i64().or_else(|| value["$numberLong"].as_str()?.parse().ok()).or_else(double)
}

/// The items of an array; none for any other value.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// A string; empty for any other value.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A field of an encoded document.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field<'a> {
    pub kind: u8,
    pub name: &'a str,
    pub bytes: &'a [u8],
}

impl Field<'_> {
    pub(crate) fn decode(&self) -> Result<Value, Invalid> {
        decode_value(self.kind, self.bytes, 0).ok_or(Invalid)
    }
}

/// The fields of a document or array, whose values stay encoded.
pub(crate) fn fields(document: &[u8]) -> Option<Vec<Field<'_>>> {
    let (mut end, mut fields) = (size_of::<i32>(), Vec::new());
    for element in RawDocument::from_bytes(document).ok()?.iter_elements() {
        let element = element.ok()?;
        let (kind, name) = (element.element_type() as u8, element.key().as_str());
        // A value follows its type, its name and a NUL.
        let start = end + name.len() + 2;
        end = start + element.size();
        fields.push(Field { kind, name, bytes: document.get(start..end)? });
    }
    Some(fields)
}

/// A document with one encoded value.
fn document(kind: u8, name: &str, value: &[u8]) -> Vec<u8> {
    let rest = [&[kind], name.as_bytes(), &[0], value, &[0]].concat();
    let size = i32::try_from(size_of::<i32>() + rest.len()).unwrap_or_default();
    [&size.to_le_bytes()[..], &rest].concat()
}

fn decode_value(kind: u8, bytes: &[u8], depth: usize) -> Option<Value> {
    let encoded = || json!({ENCODED: STANDARD.encode([&[kind], bytes].concat())});
    if !matches!(kind, DOCUMENT | ARRAY) {
        let is_exact = |value: &Value| {
            let mut again = Vec::new();
            encode_value(value, &mut again) == Some(kind) && again == bytes
        };
        return Some(decode_scalar(kind, bytes).filter(is_exact).unwrap_or_else(encoded));
    }
    if depth >= MAX_DEPTH {
        return Some(encoded());
    }
    let (mut object, mut array, mut is_exact) = (Map::new(), Vec::new(), true);
    for field in fields(bytes)? {
        let value = decode_value(field.kind, field.bytes, depth + 1)?;
        match kind {
            DOCUMENT => {
                let is_duplicate = object.insert(field.name.to_owned(), value).is_some();
                is_exact &= !is_duplicate && !TYPE_KEYS.contains(&field.name);
            }
            _ => array.push(value),
        }
    }
    Some(match kind {
        DOCUMENT if is_exact || depth == 0 => Value::Object(object),
        DOCUMENT => encoded(),
        _ => Value::Array(array),
    })
}

/// The canonical form, except that a 32-bit integer is a plain number.
fn decode_scalar(kind: u8, bytes: &[u8]) -> Option<Value> {
    // Its scope is a document of any depth.
    if kind == ElementType::JavaScriptCodeWithScope as u8 {
        return None;
    }
    let single = RawDocumentBuf::from_bytes(document(kind, "", bytes)).ok()?;
    let value = Bson::try_from(single.get("").ok()??).ok()?;
    // The crate writes a subnormal double as a plain number, which a JSON parser may round.
    let canonical =
        |value: Bson| Some(value.into_canonical_extjson()).filter(|json| !json.is_number());
    value.as_i32().map(Value::from).or_else(|| canonical(value))
}

fn encode_document(object: &Map<String, Value>, out: &mut Vec<u8>) -> Option<()> {
    let start = out.len();
    out.extend([0; 4]);
    for (name, value) in object {
        let kind_at = out.len();
        out.push(0);
        out.extend(Some(name).filter(|name| !name.contains('\0'))?.bytes().chain([0]));
        out[kind_at] = encode_value(value, out)?;
    }
    out.push(0);
    let size = i32::try_from(out.len() - start).ok()?;
    out[start..start + 4].copy_from_slice(&size.to_le_bytes());
    Some(())
}

/// Appends a value and returns its type. An object that is not a valid value of another type is a document.
fn encode_value(value: &Value, out: &mut Vec<u8>) -> Option<u8> {
    match value {
        Value::Array(items) => {
            let numbered =
                items.iter().enumerate().map(|(at, item)| (at.to_string(), item.clone()));
            encode_document(&numbered.collect(), out).map(|()| ARRAY)
        }
        Value::Object(object) => {
            let is_typed = TYPE_KEYS.iter().any(|key| object.contains_key(*key));
            let kind = if is_typed { encode_scalar(value, out) } else { None };
            kind.or_else(|| encode_document(object, out).map(|()| DOCUMENT))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            encode_scalar(value, out)
        }
    }
}

/// Appends nothing if it returns `None`.
fn encode_scalar(value: &Value, out: &mut Vec<u8>) -> Option<u8> {
    let single = match value.get(ENCODED) {
        Some(encoded) => {
            let encoded =
                encoded.as_str().filter(|_| value.as_object().map(Map::len) == Some(1))?;
            let bytes = STANDARD.decode(encoded).ok()?;
            let (kind, bytes) = bytes.split_first()?;
            document(*kind, "", bytes)
        }
        None => {
            let value = without_inner_length(Bson::try_from(value.clone()).ok()?);
            RawDocumentBuf::try_from(doc! {"": value}).ok()?.into_bytes()
        }
    };
    // It must be exactly one value, or it could add fields to a command.
    let [field] = fields(&single)?[..] else { return None };
    out.extend_from_slice(field.bytes);
    Some(field.kind)
}

/// Binary data of subtype 2 begins with a second length, which the crate adds. Archives of 65511c8a include it.
fn without_inner_length(mut value: Bson) -> Bson {
    if let Bson::Binary(Binary { subtype: BinarySubtype::BinaryOld, bytes }) = &mut value
        && let Some((length, data)) = bytes.split_first_chunk()
        && u32::from_le_bytes(*length) as usize == data.len()
    {
        *bytes = data.to_vec();
    }
    value
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn every_type() -> Value {
        json!({
            "z": null, "a": [true, -1, "é\0", {"$gt": 1}], "long": {"$numberLong": "5"},
            "double": [{"$numberDouble": "0.1"}, {"$numberDouble": "-Infinity"}, {"$numberDouble": "NaN"}],
            "decimal": [{"$numberDecimal": "-1.50"}, {"$numberDecimal": "NaN"}],
            "id": {"$oid": "0123456789abcdef01234567"}, "date": {"$date": {"$numberLong": "-5"}},
            "time": {"$timestamp": {"t": 4_000_000_000_u32, "i": 2}},
            "data": {"$binary": {"base64": "AAEC", "subType": "80"}},
            "pattern": {"$regularExpression": {"pattern": "^a", "options": "i"}},
            "rare": [{"$code": "f()"}, {"$symbol": "s"}, {"$undefined": true}, {"$minKey": 1}, {"$maxKey": 1}],
        })
    }

    #[test]
    fn every_type_survives_with_the_order_of_fields() {
        let decoded = decode(&encode(&every_type()).unwrap()).unwrap();
        assert_eq!(decoded.to_string(), every_type().to_string());
    }

    #[test]
    fn matches_the_example_of_the_specification() {
        let bytes = b"\x16\x00\x00\x00\x02hello\x00\x06\x00\x00\x00world\x00\x00";
        assert_eq!(encode(&json!({"hello": "world"})).unwrap(), bytes);
    }

    #[test]
    fn json_without_a_bson_form_is_refused() {
        assert_eq!(encode(&json!({"a\0": 1})), Err(Invalid));
    }

    #[test]
    fn values_without_an_extended_json_form_survive_as_text() {
        let five = b"\x02\0\0\x005\0";
        let nested =
            (0..5000).fold(document(0x0a, "a", &[]), |inner, _| document(0x03, "a", &inner));
        let lookalikes = TYPE_KEYS.map(|key| (0x03, document(0x02, key, five)));
        let others = [
            (0x01, f64::NAN.to_bits().wrapping_add(1).to_le_bytes().to_vec()),
            (0x02, b"\x02\0\0\0\xff\0".to_vec()),
            (0x03, b"\x0b\0\0\0\x0aa\0\x0aa\0\0".to_vec()),
            (0x01, 1_u64.to_le_bytes().to_vec()),
            (0x05, b"\x08\0\0\0\x02\x04\0\0\0\0\0\0\0".to_vec()),
            (0x0b, b"a\0mi\0".to_vec()),
            (0x0f, [&(nested.len() as u32 + 10).to_le_bytes()[..], five, &nested].concat()),
            (0x03, nested),
            (0x0c, [&five[..], &[7; 12]].concat()),
        ];
        for (kind, value) in lookalikes.into_iter().chain(others) {
            let bytes = document(kind, "a", &value);
            let text = decode(&bytes).unwrap().to_string();
            assert_eq!(encode(&serde_json::from_str(&text).unwrap()).unwrap(), bytes, "{text}");
        }
    }

    #[test]
    fn an_invalid_typed_value_is_a_document() {
        let two_values = STANDARD.encode(b"\x0a\x0ab\0");
        for value in [
            json!({"$oid": "12"}),
            json!({"$numberDecimal": "1E9999"}),
            json!({ENCODED: two_values}),
        ] {
            let bytes = document(0x03, "a", &encode(&value).unwrap());
            assert_eq!(encode(&json!({"a": value})), Ok(bytes));
        }
    }

    #[test]
    fn the_notation_of_older_archives_is_read() {
        let binary = |base64| json!({"$binary": {"base64": base64, "subType": "02"}});
        let uuid = json!({"$uuid": "00000000-0000-4000-8000-000000000000"});
        for (value, kind, bytes) in [
            (json!({"$numberDecimal": "1E-1"}), 0x13, &(0x303e_u128 << 112 | 1).to_le_bytes()[..]),
            (json!({"$numberDouble": "5e-324"}), 0x01, &1_u64.to_le_bytes()),
            (json!({"$date": "1970-01-01T00:00:00.005Z"}), 0x09, &5_u64.to_le_bytes()),
            (binary("AQAAAAc="), 0x05, b"\x05\0\0\0\x02\x01\0\0\0\x07"),
            (binary("Bw=="), 0x05, b"\x05\0\0\0\x02\x01\0\0\0\x07"),
            (uuid.clone(), 0x03, &encode(&uuid).unwrap()),
        ] {
            assert_eq!(encode(&json!({"a": value})), Ok(document(kind, "a", bytes)), "{value}");
        }
    }

    #[test]
    fn the_deprecated_types_of_mongodump_are_read() {
        let id = json!({"$oid": "07".repeat(12)});
        let scoped = b"\x0f\0\0\0\x02\0\0\0f\0\x05\0\0\0\0".to_vec();
        for (value, kind, bytes) in [
            (json!({"$code": "f", "$scope": {}}), 0x0f, scoped),
            (
                json!({"$dbPointer": {"$ref": "c", "$id": id}}),
                0x0c,
                [&b"\x02\0\0\0c\0"[..], &[7; 12]].concat(),
            ),
        ] {
            assert_eq!(encode(&json!({"a": value})), Ok(document(kind, "a", &bytes)));
        }
    }

    proptest! {
        #[test]
        fn damage_never_panics_and_truncation_is_noticed(at: prop::sample::Index, byte: u8) {
            let mut bytes = encode(&every_type()).unwrap();
            let at = at.index(bytes.len());
            prop_assert_eq!(decode(&bytes[..at]), Err(Invalid));
            bytes[at] = byte;
            prop_assert!(decode(&bytes).ok().is_none_or(|value| value.is_object()));
        }
    }
}
