//! Converts between BSON and MongoDB's Extended JSON, without loss.
//!
//! Commands are written with `json!`, and archives describe their collections in Extended JSON, so one representation
//! serves both. The documents of apps are never converted: they are copied as bytes.
//!
//! Extended JSON cannot express every value that a view or validator may contain, such as a document with duplicate keys
//! or one that looks like a number. Such a value becomes `{"$bson": BASE64}`, with its type byte and its encoding.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

/// Deeper values stay encoded, because the JSON parser accepts 128 levels.
const MAX_DEPTH: usize = 100;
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
const DECIMAL_BIAS: i32 = 6176;
const DECIMAL_MAX_EXPONENT: i32 = 6111;
const DECIMAL_DIGITS: u32 = 34;
const DECIMAL_COEFFICIENT_BITS: u32 = 113;
const DECIMAL_INFINITY: u128 = 0x1e << 122;
const DECIMAL_NAN: u128 = 0x1f << 122;

/// Bytes that are not BSON, or JSON that has no BSON form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid BSON document")]
pub struct Invalid;

pub fn decode(document: &[u8]) -> Result<Value, Invalid> {
    decode_value(0x03, document, 0).ok_or(Invalid)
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
    if length(document)? != document.len() {
        return None;
    }
    let (mut rest, mut fields) = (document.get(4..)?.strip_suffix(&[0])?, Vec::new());
    while let Some((&kind, tail)) = rest.split_first() {
        let (name, tail) = c_string(tail)?;
        let size = match kind {
            0x06 | 0x0a | 0x7f | 0xff => 0,
            0x08 => 1,
            0x10 => 4,
            0x01 | 0x09 | 0x11 | 0x12 => 8,
            0x07 => 12,
            0x13 => 16,
            0x03 | 0x04 | 0x0f => length(tail)?,
            0x02 | 0x0d | 0x0e => length(tail)? + 4,
            0x05 => length(tail)? + 5,
            0x0c => length(tail)? + 16,
            0x0b => tail.len() - c_string(c_string(tail)?.1)?.1.len(),
            _ => return None,
        };
        let (bytes, tail) = tail.split_at_checked(size)?;
        fields.push(Field { kind, name, bytes });
        rest = tail;
    }
    Some(fields)
}

fn length(bytes: &[u8]) -> Option<usize> {
    usize::try_from(i32::from_le_bytes(*bytes.first_chunk()?)).ok()
}

fn c_string(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let end = bytes.iter().position(|byte| *byte == 0)?;
    Some((str::from_utf8(&bytes[..end]).ok()?, &bytes[end + 1..]))
}

fn decode_value(kind: u8, bytes: &[u8], depth: usize) -> Option<Value> {
    let encoded = || json!({ENCODED: STANDARD.encode([&[kind], bytes].concat())});
    if !matches!(kind, 0x03 | 0x04) {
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
            0x03 => {
                let is_duplicate = object.insert(field.name.to_owned(), value).is_some();
                is_exact &= !is_duplicate && !TYPE_KEYS.contains(&field.name);
            }
            _ => array.push(value),
        }
    }
    Some(match kind {
        0x03 if is_exact || depth == 0 => Value::Object(object),
        0x03 => encoded(),
        _ => Value::Array(array),
    })
}

/// Apart from the recursion, because its stack frame is large.
fn decode_scalar(kind: u8, bytes: &[u8]) -> Option<Value> {
    let string = || Some(String::from_utf8_lossy(bytes.get(4..)?.strip_suffix(&[0])?));
    let long = || Some(i64::from_le_bytes(*bytes.first_chunk()?));
    Some(match kind {
        0x01 => {
            let number = format!("{:?}", f64::from_le_bytes(*bytes.first_chunk()?));
            json!({"$numberDouble": number.replace("inf", "Infinity")})
        }
        0x02 => json!(string()?),
        0x05 => {
            let (subtype, data) = bytes.get(4..)?.split_first()?;
            json!({"$binary": {"base64": STANDARD.encode(data), "subType": hex::encode([*subtype])}})
        }
        0x06 => json!({"$undefined": true}),
        0x07 => json!({"$oid": hex::encode(bytes)}),
        0x08 => json!(*bytes.first()? != 0),
        0x09 => json!({"$date": {"$numberLong": long()?.to_string()}}),
        0x0a => Value::Null,
        0x0b => {
            let (pattern, rest) = c_string(bytes)?;
            json!({"$regularExpression": {"pattern": pattern, "options": c_string(rest)?.0}})
        }
        0x0d => json!({"$code": string()?}),
        0x0e => json!({"$symbol": string()?}),
        0x10 => json!(i32::from_le_bytes(*bytes.first_chunk()?)),
        0x11 => {
            let bits = long()?.cast_unsigned();
            json!({"$timestamp": {"t": bits >> 32, "i": bits & 0xffff_ffff}})
        }
        0x12 => json!({"$numberLong": long()?.to_string()}),
        0x13 => json!({"$numberDecimal": decimal_text(u128::from_le_bytes(*bytes.first_chunk()?))}),
        0x7f => json!({"$maxKey": 1}),
        0xff => json!({"$minKey": 1}),
        _ => return None,
    })
}

fn encode_document(object: &Map<String, Value>, out: &mut Vec<u8>) -> Option<()> {
    let start = out.len();
    out.extend([0; 4]);
    for (name, value) in object {
        let kind_at = out.len();
        out.push(0);
        encode_c_string(name, out)?;
        out[kind_at] = encode_value(value, out)?;
    }
    out.push(0);
    let size = i32::try_from(out.len() - start).ok()?;
    out[start..start + 4].copy_from_slice(&size.to_le_bytes());
    Some(())
}

fn encode_c_string(text: &str, out: &mut Vec<u8>) -> Option<()> {
    out.extend(text.bytes().chain([0]));
    (!text.contains('\0')).then_some(())
}

fn encode_string(text: &str, out: &mut Vec<u8>) -> Option<()> {
    out.extend(i32::try_from(text.len() + 1).ok()?.to_le_bytes());
    out.extend_from_slice(text.as_bytes());
    out.push(0);
    Some(())
}

fn put(kind: u8, bytes: &[u8], out: &mut Vec<u8>) -> Option<u8> {
    out.extend_from_slice(bytes);
    Some(kind)
}

/// Appends a value and returns its type.
fn encode_value(value: &Value, out: &mut Vec<u8>) -> Option<u8> {
    match value {
        Value::Null => Some(0x0a),
        Value::Bool(value) => put(0x08, &[u8::from(*value)], out),
        Value::Number(number) => match number.as_i64().map(|long| (i32::try_from(long), long)) {
            Some((Ok(int), _)) => put(0x10, &int.to_le_bytes(), out),
            Some((Err(_), long)) => put(0x12, &long.to_le_bytes(), out),
            None => put(0x01, &number.as_f64()?.to_le_bytes(), out),
        },
        Value::String(text) => encode_string(text, out).map(|()| 0x02),
        Value::Array(items) => {
            let numbered =
                items.iter().enumerate().map(|(at, item)| (at.to_string(), item.clone()));
            encode_document(&numbered.collect(), out).map(|()| 0x04)
        }
        Value::Object(object) => {
            let start = out.len();
            encode_typed(object, out).or_else(|| {
                out.truncate(start);
                encode_document(object, out).map(|()| 0x03)
            })
        }
    }
}

/// Appends an object that stands for a value of another type. `None` for any other object.
fn encode_typed(object: &Map<String, Value>, out: &mut Vec<u8>) -> Option<u8> {
    if let (2, Some(code), Some(scope)) = (object.len(), object.get("$code"), object.get("$scope"))
    {
        let mut parts = Vec::new();
        encode_string(code.as_str()?, &mut parts)?;
        encode_document(scope.as_object()?, &mut parts)?;
        out.extend(i32::try_from(parts.len() + 4).ok()?.to_le_bytes());
        return put(0x0f, &parts, out);
    }
    let (name, value) = object.iter().next().filter(|_| object.len() == 1)?;
    match name.as_str() {
        ENCODED => {
            let bytes = STANDARD.decode(value.as_str()?).ok()?;
            let (kind, bytes) = bytes.split_first()?;
            // It must be exactly one value, or it could add fields to a command.
            let element = [&[*kind, 0], bytes, &[0]].concat();
            let size = i32::try_from(element.len() + 4).ok()?.to_le_bytes();
            fields(&[&size[..], &element].concat()).filter(|fields| fields.len() == 1)?;
            put(*kind, bytes, out)
        }
        "$dbPointer" => {
            encode_string(value["$ref"].as_str()?, out)?;
            encode_value(&value["$id"], out).filter(|kind| *kind == 0x07).map(|_| 0x0c)
        }
        "$numberInt" => put(0x10, &text(value).parse::<i32>().ok()?.to_le_bytes(), out),
        "$numberLong" => put(0x12, &text(value).parse::<i64>().ok()?.to_le_bytes(), out),
        "$numberDouble" => put(0x01, &text(value).parse::<f64>().ok()?.to_le_bytes(), out),
        "$numberDecimal" => put(0x13, &decimal_bits(text(value))?.to_le_bytes(), out),
        "$oid" => put(0x07, &hex::decode(text(value)).ok().filter(|id| id.len() == 12)?, out),
        "$date" => {
            let written = chrono::DateTime::parse_from_rfc3339(text(value)).ok();
            let millis = integer(value).or(written.map(|date| date.timestamp_millis()))?;
            put(0x09, &millis.to_le_bytes(), out)
        }
        "$timestamp" => {
            let part = |name| u32::try_from(integer(&value[name])?).ok().map(u64::from);
            put(0x11, &(part("t")? << 32 | part("i")?).to_le_bytes(), out)
        }
        "$binary" => {
            let data = STANDARD.decode(value["base64"].as_str()?).ok()?;
            out.extend(i32::try_from(data.len()).ok()?.to_le_bytes());
            out.push(u8::from_str_radix(text(&value["subType"]), 16).ok()?);
            put(0x05, &data, out)
        }
        "$regularExpression" => {
            encode_c_string(value["pattern"].as_str()?, out)?;
            encode_c_string(text(&value["options"]), out).map(|()| 0x0b)
        }
        "$code" => encode_string(value.as_str()?, out).map(|()| 0x0d),
        "$symbol" => encode_string(value.as_str()?, out).map(|()| 0x0e),
        "$undefined" => Some(0x06),
        "$maxKey" => Some(0x7f),
        "$minKey" => Some(0xff),
        _ => None,
    }
}

/// Writes an IEEE 754 decimal128 as its coefficient and exponent, which keeps trailing zeros.
fn decimal_text(bits: u128) -> String {
    let sign = if bits >> 127 == 1 { "-" } else { "" };
    let (exponent, coefficient) = match bits & DECIMAL_NAN {
        DECIMAL_NAN => return "NaN".to_owned(),
        DECIMAL_INFINITY => return format!("{sign}Infinity"),
        // The coefficients of this form have too many digits, and count as zero.
        _ if bits >> 125 & 3 == 3 => (bits >> (DECIMAL_COEFFICIENT_BITS - 2), 0),
        _ => (bits >> DECIMAL_COEFFICIENT_BITS, bits & ((1 << DECIMAL_COEFFICIENT_BITS) - 1)),
    };
    format!("{sign}{coefficient}E{}", (exponent & 0x3fff) as i32 - DECIMAL_BIAS)
}

fn decimal_bits(text: &str) -> Option<u128> {
    let (sign, text) = text.strip_prefix('-').map_or((0, text), |rest| (1 << 127, rest));
    match text {
        "NaN" => return Some(DECIMAL_NAN),
        "Infinity" => return Some(sign | DECIMAL_INFINITY),
        _ => {}
    }
    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let coefficient: u128 = format!("{whole}{fraction}").parse().ok()?;
    let exponent = exponent.parse::<i32>().ok()?.checked_sub(fraction.len().try_into().ok()?)?;
    let fits = coefficient < 10_u128.pow(DECIMAL_DIGITS)
        && (-DECIMAL_BIAS..=DECIMAL_MAX_EXPONENT).contains(&exponent);
    let exponent = u128::try_from(exponent.checked_add(DECIMAL_BIAS)?).ok().filter(|_| fits)?;
    Some(sign | exponent << DECIMAL_COEFFICIENT_BITS | coefficient)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn every_type() -> Value {
        json!({
            "z": null, "a": [true, -1, "é\0", {"$gt": 1}], "long": {"$numberLong": "5"},
            "double": [{"$numberDouble": "0.1"}, {"$numberDouble": "-Infinity"}, {"$numberDouble": "NaN"}],
            "decimal": [{"$numberDecimal": "-150E-2"}, {"$numberDecimal": "NaN"}],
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
        assert_eq!(decimal_bits("0.1"), Some(0x303e << 112 | 1));
    }

    #[test]
    fn json_without_a_bson_form_is_refused() {
        assert_eq!(encode(&json!({"a\0": 1})), Err(Invalid));
    }

    /// A document with one field.
    fn document(kind: u8, name: &str, value: &[u8]) -> Vec<u8> {
        let rest = [&[kind], name.as_bytes(), &[0], value, &[0]].concat();
        [&i32::try_from(rest.len() + 4).unwrap().to_le_bytes()[..], &rest].concat()
    }

    #[test]
    fn values_without_an_extended_json_form_survive_as_text() {
        let five = b"\x02\0\0\x005\0";
        let nested =
            (0..200).fold(document(0x0a, "a", &[]), |inner, _| document(0x03, "a", &inner));
        let lookalikes = TYPE_KEYS.map(|key| (0x03, document(0x02, key, five)));
        let others = [
            (0x01, f64::NAN.to_bits().wrapping_add(1).to_le_bytes().to_vec()),
            (0x02, b"\x02\0\0\0\xff\0".to_vec()),
            (0x03, b"\x0b\0\0\0\x0aa\0\x0aa\0\0".to_vec()),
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
