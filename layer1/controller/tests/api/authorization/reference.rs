//! Generates docs/reference/api.md from the OpenAPI document.

use serde_json::Value;

use super::document::{
    Document, Operation, assert_known_keywords, items, members, referenced_name,
};
use crate::support::Server;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/api.md");
const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p controller --test api reference";

const INTRODUCTION: &str = r#"
    curl -H "Authorization: Bearer $TOKEN" https://controller.example.com/apps

The controller serves this reference as an OpenAPI 3.1 document at `/openapi.json`. Send a token as a Bearer token, or a token or the
cluster key as the password of basic authentication. Cookies are ignored. For what the roles mean, see [security](../operating/security.md).

- `{app}` and `{provider}` are names or IDs, and `{release}` is an ID or a number such as `v3`.
- `[T]` is an array, and `{T}` is an object with any keys. Fields and parameters in **bold** are required. Other fields are omitted when
  they are empty. Later versions may add fields.
- "Events" are server-sent events with JSON data. Request them with `Accept: text/event-stream`.
- A request shows the largest body and the time to send it. See also the [limits](../operating/limits.md#controller-api).
- "Upgrade" is the response 101 to a request with `Upgrade: flynn-attach/0`.
"#;

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn join(parts: impl IntoIterator<Item = String>, separator: &str) -> String {
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(separator)
}

fn type_name(document: &Document, schema: &Value) -> String {
    assert_known_keywords(schema);
    let inner = |schema| type_name(document, schema);
    if let Some(name) = referenced_name(schema) {
        // It panics for a name without a schema.
        document.resolve(schema);
        return format!("[{name}](#{})", name.to_lowercase());
    }
    match (text(&schema["type"]), text(&schema["format"])) {
        _ if schema.get("anyOf").is_some() => join(items(&schema["anyOf"]).map(inner), " or "),
        _ if schema.get("const").is_some() => format!("`{}`", schema["const"]),
        _ if schema.get("enum").is_some() => {
            join(items(&schema["enum"]).map(|value| format!("`{value}`")), " or ")
        }
        ("", _) => "any".to_owned(),
        ("array", _) => format!("\\[{}\\]", inner(&schema["items"])),
        ("object", _) => format!("{{{}}}", inner(&schema["additionalProperties"])),
        (_, "date-time") => "time".to_owned(),
        (name, "") | (_, name) => name.to_owned(),
    }
}

fn body_names(document: &Document, content: &Value) -> Vec<String> {
    let name = |(media_type, body): (&String, &Value)| match (body.get("schema"), body) {
        (Some(schema), _) => type_name(document, schema),
        (None, body) => match body.get("x-event-data") {
            Some(data) => format!("events of {}", type_name(document, data)),
            None => format!("`{media_type}`"),
        },
    };
    members(content).map(name).collect()
}

fn field_name(name: &str, is_required: bool) -> String {
    if is_required { format!("**`{name}`**") } else { format!("`{name}`") }
}

fn body_limit(limit: &Value) -> String {
    match limit["bytes"].as_u64().map(|bytes| bytes >> 10) {
        Some(kib @ 1024..) => format!("{} MiB in {} s", kib >> 10, limit["seconds"]),
        Some(kib) => format!("{kib} KiB in {} s", limit["seconds"]),
        None => format!("a stream, idle for at most {} s", limit["idle_seconds"]),
    }
}

fn row(document: &Document, operation: Operation<'_>) -> String {
    let definition = operation.definition;
    let mut description =
        vec![format!("{}. {}", text(&definition["summary"]), text(&definition["description"]))];
    for parameter in items(&definition["parameters"]).filter(|it| it["in"] != "path") {
        let name = field_name(text(&parameter["name"]), parameter["required"] == true);
        let (kind, place) = (type_name(document, &parameter["schema"]), text(&parameter["in"]));
        description.push(format!("{name} ({place}, {kind}): {}", text(&parameter["description"])));
    }
    let mut responses = body_names(document, &definition["responses"]["200"]["content"]);
    responses.extend(definition["responses"].get("101").map(|_| "upgrade".to_owned()));
    let mut request = join(body_names(document, &definition["requestBody"]["content"]), " or ");
    if !request.is_empty() {
        request += &format!("<br>{}", body_limit(&definition["x-body-limit"]));
    }
    format!(
        "| `{}` | {} | {} | {} | {} |\n",
        operation.name(),
        text(&definition["x-access"]),
        join(description, "<br>").trim_end(),
        request,
        join(responses, " or "),
    )
}

fn schema_section(document: &Document, name: &str, schema: &Value) -> String {
    // For the second type with a name, schemars appends a number.
    assert!(!name.ends_with('2'), "two types have the name of {name}: use #[schemars(rename)]");
    assert_known_keywords(schema);
    let mut section = format!("\n### {name}\n\n{}", text(&schema["description"]));
    if schema.get("enum").is_some() {
        let values = items(&schema["enum"]).map(|value| format!("`{}`", text(value)));
        return format!("{section} One of {}.\n", join(values, ", "));
    }
    if schema.get("anyOf").is_some() {
        section += "\n\n| one of | |\n|---|---|\n";
        for variant in items(&schema["anyOf"]) {
            let fields = fields(document, variant).map(|[name, kind, _]| format!("{name}: {kind}"));
            section += &format!("| {} | {} |\n", join(fields, ", "), text(&variant["description"]));
        }
        return section;
    }
    if schema["additionalProperties"] == false {
        section += " Other fields are refused.";
    }
    section += "\n\n| field | type | |\n|---|---|---|\n";
    section.extend(fields(document, schema).map(|cells| format!("| {} |\n", cells.join(" | "))));
    section
}

/// The name, type and description of each of an object's fields.
fn fields(document: &Document, schema: &Value) -> impl Iterator<Item = [String; 3]> {
    members(&schema["properties"]).map(move |(field, definition)| {
        let name = field_name(field, items(&schema["required"]).any(|it| it == field));
        let description = text(&definition["description"]).replace('|', "\\|");
        [name, type_name(document, definition), description]
    })
}

fn render(document: &Document) -> String {
    let mut page = format!(
        "# Controller API\n\nGenerated from the route table. To update it, run `{UPDATE}`.\n{INTRODUCTION}"
    );
    page += "\n## Errors\n\nThe body of an error is an [Error](#error).\n\n";
    page += "| status | meaning |\n|---|---|\n";
    let any = document.operations().next().unwrap();
    for (status, response) in members(&any.definition["responses"]) {
        if status.as_str() >= "400" {
            let meaning = text(&document.resolve(response)["description"]);
            page += &format!("| {status} | {meaning} |\n");
        }
    }
    for topic in items(&document.0["tags"]).map(|tag| &tag["name"]) {
        page += &format!("\n## {}\n\n", text(topic));
        page += "| endpoint | requires | | request | response |\n|---|---|---|---|---|\n";
        let operations = document.operations().filter(|it| it.definition["tags"][0] == *topic);
        page.extend(operations.map(|operation| row(document, operation)));
    }
    page += "\n## Schemas\n";
    let mut schemas: Vec<_> = members(&document.0["components"]["schemas"]).collect();
    schemas.sort_by_key(|(name, _)| *name);
    page.extend(schemas.into_iter().map(|(name, schema)| schema_section(document, name, schema)));
    page
}

#[tokio::test]
async fn the_api_reference_is_up_to_date() {
    let server = Server::start().await;
    let page = render(&Document(server.get("/openapi.json").await.json()));
    if std::env::var("UPDATE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(PAGE, &page).unwrap();
    }
    let stored = std::fs::read_to_string(PAGE).unwrap_or_default();
    assert!(stored == page, "docs/reference/api.md is stale: run `{UPDATE}`");
    server.stop().await;
}
