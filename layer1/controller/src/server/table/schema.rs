//! The schemas of bodies, in a short notation for JSON Schema. The authorization test checks real responses against
//! them, and fails for a field that is not declared.
//!
//! | notation | meaning |
//! |---|---|
//! | `string`, `integer`, `number`, `boolean`, `null` | the JSON types |
//! | `uuid`, `time` | strings in these formats |
//! | `count` | an integer that is not negative |
//! | `any` | any value |
//! | `'text'` | exactly this string |
//! | `App` | the schema with this name |
//! | `[T]`, `{T}` | an array, and an object with any keys |
//! | `T?` | `T` or null |
//! | `A\|B` | either, at the top level only |

use std::fmt::Display;

use serde_json::{Map, Value, json};

/// The name, type and description of a field. The name of a required field ends with `!`.
type Field = (&'static str, &'static str, &'static str);

pub(crate) struct Schema {
    pub(crate) name: &'static str,
    pub(crate) definition: Value,
}

pub(crate) fn object(name: &'static str, description: &str, fields: &[Field]) -> Schema {
    let (mut properties, mut required) = (Map::new(), Vec::new());
    for (field, kind, description) in fields {
        let (field, is_required) = split_required(field);
        required.extend(is_required.then_some(field));
        properties.insert(field.to_owned(), described(parse(kind), description));
    }
    let mut definition = json!({"type": "object", "properties": properties});
    if !required.is_empty() {
        definition["required"] = json!(required);
    }
    Schema { name, definition: described(definition, description) }
}

/// A string with a closed list of values.
pub(crate) fn one_of(name: &'static str, description: &str, values: &[impl Display]) -> Schema {
    let values: Vec<String> = values.iter().map(ToString::to_string).collect();
    Schema { name, definition: described(json!({"type": "string", "enum": values}), description) }
}

/// A name without its `!`, and whether it had one.
pub(crate) fn split_required(name: &str) -> (&str, bool) {
    name.strip_suffix('!').map_or((name, false), |name| (name, true))
}

/// Translates the notation to JSON Schema.
pub(crate) fn parse(kind: &str) -> Value {
    let between = |open, close| kind.strip_prefix(open)?.strip_suffix(close);
    if kind.contains('|') {
        return json!({"anyOf": kind.split('|').map(parse).collect::<Vec<_>>()});
    }
    if let Some(inner) = kind.strip_suffix('?') {
        return json!({"anyOf": [parse(inner), parse("null")]});
    }
    if let Some(item) = between('[', ']') {
        return json!({"type": "array", "items": parse(item)});
    }
    if let Some(value) = between('{', '}') {
        return json!({"type": "object", "additionalProperties": parse(value)});
    }
    if let Some(text) = between('\'', '\'') {
        return json!({"const": text});
    }
    match kind {
        "string" | "integer" | "number" | "boolean" | "null" => json!({"type": kind}),
        "uuid" => json!({"type": "string", "format": "uuid"}),
        "time" => json!({"type": "string", "format": "date-time"}),
        "count" => json!({"type": "integer", "minimum": 0}),
        "any" => json!({}),
        name => json!({"$ref": format!("#/components/schemas/{name}")}),
    }
}

fn described(mut schema: Value, description: &str) -> Value {
    if !description.is_empty() {
        schema["description"] = description.into();
    }
    schema
}
