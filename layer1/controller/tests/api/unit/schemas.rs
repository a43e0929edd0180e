//! Unit tests of `server::schemas`.

use controller::internals::schemas::{Direction, Schemas};
use schemars::{JsonSchema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A [`Sample`] with
/// an [`id`](Self::id).
///
/// A remark for developers.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Sample {
    id: u16,
    #[serde(default)]
    defaulted: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(extend("x-required" = true))]
    checked: String,
    /// Null until it is known.
    written: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    omitted: Option<String>,
}

fn definition(directions: &[Direction]) -> Value {
    let mut schemas = Schemas::new();
    for direction in directions {
        schemas.add(*direction, SchemaGenerator::subschema_for::<Sample>);
    }
    schemas.into_definitions()["Sample"].clone()
}

#[test]
fn required_and_nullable_fields_depend_on_the_direction() {
    let nullable = json!([{"type": "string"}, {"type": "null"}]);
    let request = definition(&[Direction::Request]);
    assert_eq!(request["required"], json!(["id", "checked"]));
    assert_eq!(request["properties"]["omitted"], json!({"anyOf": nullable}));
    let mut response = json!({
        "description": "A `Sample` with an `id`.",
        "type": "object",
        "properties": {
            "id": {"type": "integer", "minimum": 0},
            "defaulted": {"type": "boolean"},
            "checked": {"type": "string"},
            "written": {"anyOf": nullable, "description": "Null until it is known."},
            "omitted": {"type": "string"},
        },
        "required": ["id", "defaulted", "checked", "written"],
    });
    assert_eq!(definition(&[Direction::Response]), response);
    response["required"] = request["required"].clone();
    assert_eq!(definition(&[Direction::Request, Direction::Response]), response);
}
