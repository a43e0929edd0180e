//! The controller's OpenAPI document, and a validator for the keywords that it uses.

use serde_json::Value;

pub(super) struct Document(pub(super) Value);

#[derive(Clone, Copy)]
pub(super) struct Operation<'a> {
    pub(super) method: &'a str,
    pub(super) path: &'a str,
    pub(super) definition: &'a Value,
}

impl<'a> Operation<'a> {
    pub(super) fn name(&self) -> String {
        format!("{} {}", self.method.to_uppercase(), self.path)
    }

    /// The schema of a JSON request body, or null.
    pub(super) fn request_schema(&self) -> &'a Value {
        &self.definition["requestBody"]["content"]["application/json"]["schema"]
    }
}

pub(super) fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

pub(super) fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// The name of the schema that a `$ref` points to.
pub(super) fn referenced_name(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

/// The validator would accept what another keyword forbids, and the reference would not show it.
pub(super) fn assert_known_keywords(schema: &Value) {
    const KEYWORDS: &str = "$ref additionalProperties anyOf const description enum format items minLength \
                            minimum properties required type";
    for (keyword, _) in members(schema) {
        assert!(KEYWORDS.split(' ').any(|it| it == keyword), "unsupported {keyword} in {schema}");
    }
}

impl Document {
    pub(super) fn operations(&self) -> impl Iterator<Item = Operation<'_>> {
        members(&self.0["paths"]).flat_map(|(path, methods)| {
            members(methods).map(move |(method, definition)| Operation { method, path, definition })
        })
    }

    /// The operation of a request line such as `GET /apps/shop?x=1`.
    pub(super) fn operation(&self, request: &str) -> Operation<'_> {
        let (method, target) = request.split_once(' ').unwrap();
        let parts: Vec<_> = target.split('?').next().unwrap().split('/').collect();
        let matching = self.operations().filter(|operation| {
            let pattern = || operation.path.split('/');
            operation.method.eq_ignore_ascii_case(method)
                && pattern().count() == parts.len()
                && pattern().zip(&parts).all(|(own, part)| own.starts_with('{') || own == *part)
        });
        let best = matching.min_by_key(|operation| operation.path.matches('{').count());
        best.unwrap_or_else(|| panic!("{request} is not in the route table"))
    }

    pub(super) fn resolve<'a>(&'a self, value: &'a Value) -> &'a Value {
        let Some(target) = value["$ref"].as_str() else { return value };
        self.0.pointer(&target[1..]).unwrap_or_else(|| panic!("{target} is not defined"))
    }

    /// Checks a response against its operation.
    pub(super) fn check_response(
        &self,
        operation: Operation<'_>,
        status: u16,
        content_type: &str,
        body: &str,
    ) -> Result<(), String> {
        let declared = operation.definition["responses"].get(status.to_string());
        let content = &self.resolve(declared.ok_or("the status is not declared")?)["content"];
        if content.is_null() {
            let is_fine = body.is_empty() || status == 404;
            return if is_fine { Ok(()) } else { Err("no body is declared".to_owned()) };
        }
        let media_type = content_type.split(';').next().unwrap();
        let content = content.get(media_type).ok_or(format!("{media_type:?} is not declared"))?;
        let check = |schema, text: &str| {
            let value = serde_json::from_str(text).map_err(|error| error.to_string())?;
            self.validate(schema, &value)
        };
        if let Some(schema) = content.get("x-event-data") {
            let events = body.split("\n\n").filter(|event| !event.contains("event: error"));
            let mut data = events.flat_map(str::lines).filter_map(|it| it.strip_prefix("data: "));
            return data.try_for_each(|text| check(schema, text));
        }
        content.get("schema").map_or(Ok(()), |schema| check(schema, body))
    }

    /// Stricter than JSON Schema: an object may only have the declared fields.
    pub(super) fn validate(&self, schema: &Value, value: &Value) -> Result<(), String> {
        let schema = self.resolve(schema);
        assert_known_keywords(schema);
        if schema.get("anyOf").is_some() {
            let errors = items(&schema["anyOf"]).map(|one| self.validate(one, value).err());
            let errors: Option<Vec<_>> = errors.collect();
            return errors.map_or(Ok(()), |errors| Err(errors.join(", or ")));
        }
        let text = value.as_str().unwrap_or_default();
        let is_valid = match (schema["type"].as_str(), schema["format"].as_str()) {
            (None, _) => schema.get("const").is_none_or(|only| only == value),
            (_, Some("uuid")) => kit_ids::is_uuid(text),
            (_, Some("date-time")) => chrono::DateTime::parse_from_rfc3339(text).is_ok(),
            (_, Some("ipv4")) => text.parse::<std::net::Ipv4Addr>().is_ok(),
            (Some("string"), _) => match schema["enum"].as_array() {
                Some(values) => values.contains(value),
                None => value.is_string(),
            },
            (Some("integer"), _) => value.is_u64() || value.is_i64() && schema["minimum"] != 0,
            (Some("number"), _) => value.is_number(),
            (Some("boolean"), _) => value.is_boolean(),
            (Some("array"), _) => value.is_array(),
            (Some("object"), _) => value.is_object(),
            (Some(_), _) => value.is_null(),
        };
        if !is_valid {
            return Err(format!("unexpected {:.60}", value.to_string()));
        }
        if schema["type"] == "array" {
            items(value).try_for_each(|item| self.validate(&schema["items"], item))?;
        }
        if schema["type"] == "object" {
            for (name, member) in members(value) {
                let declared = schema["properties"].get(name);
                let other = schema.get("additionalProperties").filter(|other| **other != false);
                let declared = declared.or(other);
                let declared = declared.ok_or_else(|| format!("{name} is not declared"))?;
                self.validate(declared, member).map_err(|error| format!("{name}: {error}"))?;
            }
        }
        let mut required = items(&schema["required"]).filter_map(Value::as_str);
        required
            .find(|name| value.get(name).is_none())
            .map_or(Ok(()), |name| Err(format!("{name} is missing")))
    }
}

#[test]
fn the_validator_rejects_what_the_schema_does_not_declare() {
    use serde_json::json;
    let document = Document(json!({"id": {"type": "string", "format": "uuid"}}));
    let counts = json!({"type": "array", "items": {"type": "integer", "minimum": 0}});
    let id = json!({"anyOf": [{"$ref": "#/id"}, {"type": "null"}]});
    let schema =
        json!({"type": "object", "properties": {"id": id, "counts": counts}, "required": ["id"]});
    assert_eq!(document.validate(&schema, &json!({"id": null, "counts": [1]})), Ok(()));
    for (value, error) in [
        (json!({}), "id is missing"),
        (json!({"id": "x"}), r#"id: unexpected "x", or unexpected "x""#),
        (json!({"id": null, "counts": [-1]}), "counts: unexpected -1"),
        (json!({"id": null, "new": 1}), "new is not declared"),
    ] {
        assert_eq!(document.validate(&schema, &value).unwrap_err(), error);
    }
    let closed = json!({"type": "object", "additionalProperties": false});
    assert_eq!(document.validate(&closed, &json!({"new": 1})).unwrap_err(), "new is not declared");
}
