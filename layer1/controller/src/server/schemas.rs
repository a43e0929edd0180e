//! The JSON Schemas of the OpenAPI document, which `schemars` derives from the wire types.
//!
//! A type has one schema for both directions. In a response, a field is required if it is always written, and
//! nullable only then. In a request, it is required if it has no default. A type that is used in both directions
//! requires the fields that both require. `#[schemars(extend(KEY = true))]` on a field states what serde's attributes
//! do not show:
//!
//! | key | meaning |
//! |---|---|
//! | `"x-required"` | the field has a default, which the handler refuses |
//! | `"x-nullable"` | a response can omit the field, and can also have null |
//!
//! A description is the first paragraph of the doc comment.

use schemars::generate::SchemaSettings;
use schemars::transform::{Transform, transform_subschemas};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

/// Returns a type's schema, and adds the types that it refers to to the generator.
pub(crate) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

type Object = Map<String, Value>;

const REQUIRED: &str = "x-required";
const NULLABLE: &str = "x-nullable";
/// These keywords would describe the Rust type, not what the controller accepts or does.
const OMITTED: [&str; 5] = ["default", "title", "maximum", "minItems", "maxItems"];
const FORMATS: [&str; 3] = ["uuid", "date-time", "ipv4"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Request,
    Response,
}

/// Collects the named schemas that requests and responses refer to.
#[derive(Debug)]
pub struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Default for Schemas {
    fn default() -> Self {
        Self::new()
    }
}

impl Schemas {
    pub fn new() -> Self {
        let mut settings = SchemaSettings::draft2020_12();
        settings.definitions_path = "/components/schemas".into();
        Self {
            requests: settings.clone().for_deserialize().into(),
            responses: settings.for_serialize().into(),
        }
    }

    /// The schema of a parameter or a body.
    pub fn add(&mut self, direction: Direction, schema: SchemaFn) -> Value {
        let generator = match direction {
            Direction::Request => &mut self.requests,
            Direction::Response => &mut self.responses,
        };
        direction.simplify(schema(generator).to_value())
    }

    pub fn into_definitions(mut self) -> Object {
        let mut definitions = Object::new();
        for (name, schema) in self.responses.take_definitions(false) {
            definitions.insert(name, Direction::Response.simplify(schema));
        }
        for (name, schema) in self.requests.take_definitions(false) {
            let request = Direction::Request.simplify(schema);
            if let Some(Value::Object(response)) = definitions.get_mut(&name) {
                let description = response.get("description");
                debug_assert_eq!(description, request.get("description"), "two types are {name}");
                let mut required = take_array(response, "required");
                required.retain(|field| contains(&request["required"], field));
                set_required(response, required);
            } else {
                definitions.insert(name, request);
            }
        }
        definitions.sort_keys();
        definitions
    }
}

impl Direction {
    fn simplify(mut self, mut schema: Value) -> Value {
        if let Ok(schema) = <&mut Schema>::try_from(&mut schema) {
            self.transform(schema);
        }
        schema
    }

    /// Decides which of an object's fields are required, and which are nullable.
    fn classify_fields(self, object: &mut Object) {
        let derived = take_array(object, "required");
        let mut required = Vec::new();
        let fields = object.get_mut("properties").and_then(Value::as_object_mut);
        for (name, field) in fields.into_iter().flatten() {
            let Some(field) = field.as_object_mut() else { continue };
            let is_derived = derived.iter().any(|it| it == name);
            let is_nullable = field.shift_remove(NULLABLE).is_some();
            if field.shift_remove(REQUIRED).is_some() || is_derived {
                required.push(name.as_str().into());
            }
            if self == Self::Response && !is_derived && !is_nullable {
                remove_null(field);
            }
        }
        set_required(object, required);
    }
}

/// Reduces a derived schema to a few keywords, with one spelling for alternatives.
impl Transform for Direction {
    fn transform(&mut self, schema: &mut Schema) {
        if schema.as_bool() == Some(false) {
            return;
        }
        transform_subschemas(self, schema);
        let object = schema.ensure_object();
        object.retain(|keyword, value| match keyword.as_str() {
            "format" => FORMATS.iter().any(|format| value == format),
            // The minimum of a signed integer is that of its Rust type.
            "minimum" => value.is_u64(),
            keyword => !OMITTED.contains(&keyword),
        });
        if let Some(Value::String(text)) = object.get_mut("description") {
            *text = public_description(text);
        }
        // A set accepts a value twice.
        object.shift_remove("uniqueItems");
        if object.contains_key("const") {
            object.shift_remove("type");
        }
        self.classify_fields(object);
        merge_variants(object);
        separate_null(object);
    }
}

/// An enum of unit variants becomes a list of values, and any other enum `anyOf`.
fn merge_variants(object: &mut Object) {
    let Some(Value::Array(variants)) = object.shift_remove("oneOf") else { return };
    let values = variants.iter().map(|variant| match variant.get("const") {
        Some(value) => Some(vec![value.clone()]),
        None => variant["enum"].as_array().cloned(),
    });
    if let Some(values) = values.collect::<Option<Vec<_>>>() {
        object.insert("type".into(), "string".into());
        object.insert("enum".into(), values.concat().into());
    } else {
        object.insert("anyOf".into(), variants.into());
    }
}

/// `"type": [T, "null"]` becomes `anyOf`, which is how a reference is made nullable.
fn separate_null(object: &mut Object) {
    let Some(Value::Array(types)) = object.get("type") else { return };
    let kind = types.first().cloned().unwrap_or_default();
    let is_about_field = |key: &str| ["description", REQUIRED, NULLABLE].contains(&key);
    let (outer, mut inner): (Object, Object) =
        std::mem::take(object).into_iter().partition(|(key, _)| is_about_field(key));
    inner.insert("type".into(), kind);
    if let Some(Value::Array(values)) = inner.get_mut("enum") {
        values.retain(|value| !value.is_null());
    }
    object.insert("anyOf".into(), json!([inner, {"type": "null"}]));
    object.extend(outer);
}

fn remove_null(field: &mut Object) {
    let alternatives = field.get("anyOf").and_then(Value::as_array).map(Vec::as_slice);
    if let Some([Value::Object(value), null]) = alternatives
        && null["type"] == "null"
    {
        let mut value = value.clone();
        field.shift_remove("anyOf");
        value.append(field);
        *field = value;
    }
}

/// The first paragraph of a doc comment as one line, with code in place of rustdoc's links.
fn public_description(comment: &str) -> String {
    let paragraph = comment.lines().map(str::trim).take_while(|line| !line.is_empty());
    let mut text = paragraph.collect::<Vec<_>>().join(" ");
    while let Some((before, rest)) = text.split_once("[`")
        && let Some((name, after)) = rest.split_once("`]")
    {
        let target = after.strip_prefix('(').and_then(|after| after.split_once(')'));
        text = format!("{before}`{name}`{}", target.map_or(after, |(_, after)| after));
    }
    text
}

fn contains(array: &Value, value: &Value) -> bool {
    array.as_array().is_some_and(|array| array.contains(value))
}

fn take_array(object: &mut Object, keyword: &str) -> Vec<Value> {
    if let Some(Value::Array(array)) = object.shift_remove(keyword) { array } else { Vec::new() }
}

fn set_required(object: &mut Object, required: Vec<Value>) {
    if !required.is_empty() {
        object.insert("required".into(), required.into());
    }
}
