//! The OpenAPI 3.1 document, generated from the route table.
//!
//! Each operation states who may call it in `x-role` (a role, `none` or `any`) and in `x-access` (a phrase), and the
//! limits of its request body in `x-body-limit`: `bytes` and `seconds`, or only `idle_seconds` for a stream.
//! `x-audit` is its audit scope, and `x-admission` the cost class of an expensive one.

use std::sync::OnceLock;

use axum::response::{IntoResponse as _, Response};
use controller_api::Role;
use http::header::CONTENT_TYPE;
use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};

use super::admission::Cost;
use super::schemas::{Direction, Schemas};
use super::table::row::{Content, EVENT_STREAM, JSON, Row};
use super::table::{self, bodies};
use crate::identity::auth::Rule;
use crate::state::Controller;
use crate::store::audit_draft::AuditScope;

/// `GET /openapi.json`
pub(super) async fn get(controller: Controller) -> Response {
    static DOCUMENT: OnceLock<String> = OnceLock::new();
    let text = DOCUMENT.get_or_init(|| document(&controller.config().version).to_string());
    ([(CONTENT_TYPE, JSON)], text.as_str()).into_response()
}

fn document(version: &str) -> Value {
    let (mut tags, mut paths, mut schemas) = (Vec::new(), json!({}), Schemas::new());
    for topic in table::topics() {
        tags.push(json!({"name": topic.name}));
        for row in &topic.rows {
            paths[row.path][row.method] = operation(topic.name, row, &mut schemas);
        }
    }
    let error = schemas.add(Direction::Response, SchemaGenerator::subschema_for::<bodies::Error>);
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Flynn controller", "version": version},
        "tags": tags,
        "security": [{"bearer": []}, {"basic": []}],
        "paths": paths,
        "components": {
            "schemas": schemas.into_definitions(),
            "responses": errors(&error),
            "securitySchemes": {
                "bearer": {"type": "http", "scheme": "bearer", "description": "A token."},
                "basic": {
                    "type": "http",
                    "scheme": "basic",
                    "description": "A token or the cluster key as the password. The user is ignored.",
                },
            },
        },
    })
}

fn operation(topic: &str, row: &Row, schemas: &mut Schemas) -> Value {
    let words = row.path.split(|symbol: char| !symbol.is_ascii_alphanumeric());
    let id: Vec<_> = [row.method].into_iter().chain(words).filter(|it| !it.is_empty()).collect();
    let (role, access) = access(row);
    let seconds = row.body_limit.timeout.as_secs();
    let body_limit = match row.body_limit.max_bytes {
        Some(bytes) => json!({"bytes": bytes, "seconds": seconds}),
        None => json!({"idle_seconds": seconds}),
    };
    let audit = match row.audit {
        AuditScope::Unaudited => "none",
        AuditScope::TeamAudit => "team",
        AuditScope::AllTeamsAudit => "all-teams",
        AuditScope::ClusterAudit => "cluster",
    };
    let mut operation = json!({
        "operationId": id.join("_"),
        "tags": [topic],
        "summary": row.summary,
        "x-role": role,
        "x-access": access,
        "x-audit": audit,
        "x-body-limit": body_limit,
        "parameters": parameters(row, schemas),
        "responses": responses(row, schemas),
    });
    if !row.note.is_empty() {
        operation["description"] = row.note.into();
    }
    if row.cost != Cost::Cheap {
        operation["x-admission"] = format!("{:?}", row.cost).to_lowercase().into();
    }
    if matches!(row.rule, Rule::Public) {
        operation["security"] = json!([]);
    }
    if let Some(request) = &row.request {
        let content = content(std::slice::from_ref(request), Direction::Request, schemas);
        operation["requestBody"] = json!({"required": true, "content": content});
    }
    operation
}

/// The weakest role that may call the endpoint, and a phrase that says on what.
fn access(row: &Row) -> (&'static str, String) {
    let (role, object) = match (&row.rule, row.checked) {
        (Rule::Public, _) => return ("none", "no credential".to_owned()),
        (_, Some(checked)) => checked,
        (Rule::App(role), None) => (*role, "the app"),
        (Rule::ClusterAdmin, None) => (Role::ClusterAdmin, ""),
        (Rule::Authenticated | Rule::Build, None) => return ("any", "any credential".to_owned()),
    };
    let mut text = if object.is_empty() { role.to_string() } else { format!("{role} on {object}") };
    if matches!(row.rule, Rule::Build) {
        text += ", or a build token";
    }
    (role.as_str(), text)
}

fn parameters(row: &Row, schemas: &mut Schemas) -> Vec<Value> {
    let names = row.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let in_path = names.map(|name| {
        let schema = json!({"type": "string", "minLength": 1});
        json!({"name": name, "in": "path", "required": true, "schema": schema})
    });
    let others = row.parameters.iter().map(|parameter| {
        json!({
            "name": parameter.name,
            "in": parameter.location,
            "required": parameter.is_required,
            "description": parameter.description,
            "schema": schemas.add(Direction::Request, parameter.schema),
        })
    });
    in_path.chain(others).collect()
}

fn responses(row: &Row, schemas: &mut Schemas) -> Value {
    let mut responses = json!({});
    if row.upgrades {
        let protocol = host_api::UPGRADE_PROTOCOL;
        let description = format!("The response to a request with `Upgrade: {protocol}`.");
        responses["101"] = json!({"description": description});
    }
    if !row.responses.is_empty() {
        let content = content(&row.responses, Direction::Response, schemas);
        responses["200"] = json!({"description": "Success.", "content": content});
    } else if !row.upgrades {
        responses["200"] = json!({"description": "Success. The body is empty."});
    }
    for (status, name, _) in ERRORS {
        responses[status] = json!({"$ref": format!("#/components/responses/{name}")});
    }
    responses
}

fn content(alternatives: &[Content], direction: Direction, schemas: &mut Schemas) -> Value {
    let mut content = json!({});
    for same_type in alternatives.chunk_by(|a, b| a.media_type == b.media_type) {
        let media_type = same_type[0].media_type;
        let types = same_type.iter().filter_map(|it| it.schema);
        let types: Vec<_> = types.map(|schema| schemas.add(direction, schema)).collect();
        // OpenAPI 3.1 has no keyword for the items of a stream.
        let keyword = if media_type == EVENT_STREAM { "x-event-data" } else { "schema" };
        content[media_type] = match types.as_slice() {
            [] => json!({}),
            [only] => json!({keyword: only}),
            several => json!({keyword: {"anyOf": several}}),
        };
    }
    content
}

/// The errors that any operation can return: status, name and description.
const ERRORS: [(&str, &str, &str); 11] = [
    ("400", "Invalid", "The request is invalid."),
    ("401", "Unauthorized", "The credential is missing, wrong, expired or revoked."),
    ("403", "Forbidden", "The role is too weak. The message names the required one."),
    (
        "404",
        "NotFound",
        "The object does not exist, or the caller cannot see it. The body is usually empty, and the header \
         `Flynn-Not-Found` names the object.",
    ),
    ("408", "TooSlow", "The request body was not received within the endpoint's time limit."),
    ("409", "Conflict", "The request conflicts with the current state."),
    ("412", "PreconditionFailed", "A condition of the request is not met."),
    ("413", "TooLarge", "The request body exceeds a limit. The message names it."),
    ("429", "TooManyRequests", "There are too many requests. Try again later."),
    ("500", "Failed", "A provider has failed, or an unexpected error occurred."),
    ("503", "Unavailable", "The database or another component is unavailable. Try again."),
];

fn errors(schema: &Value) -> Map<String, Value> {
    let describe = |(status, name, description): (&str, &str, &str)| {
        let mut response = json!({"description": description});
        // A declared body would be a required one.
        if status != "404" {
            response["content"] = json!({JSON: {"schema": schema}});
        }
        (name.to_owned(), response)
    };
    ERRORS.into_iter().map(describe).collect()
}
