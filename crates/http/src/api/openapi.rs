//! Generates the OpenAPI document from the routes and their types.

use axum::http::HeaderName;
use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use headwater_json::GapJson;
use schemars::JsonSchema;
use serde_json::{Value, json};

use super::error::ApiError;
use super::idempotency::IDEMPOTENCY_KEY;
use super::query::{Common, Kind};
use super::response::JSON;
use super::route::{Route, SHARD};
use super::schemas::{Schemas, bounded};

const ERRORS: [(&str, &str); 13] = [
    ("400", "The request is invalid."),
    ("401", "The credentials are missing or wrong."),
    ("403", "The user lacks permission, or the request came from a foreign web page."),
    ("404", "The shard does not exist."),
    ("408", "The body stalled."),
    ("409", "The request does not fit the shard's state or the log's format."),
    ("410", "The shard was deleted, or the entries were removed or lost."),
    ("412", "A condition does not hold."),
    ("413", "The body is too large."),
    ("422", "The Idempotency-Key was used for another write."),
    ("503", "The node cannot serve the request now. This attempt had no effect, and is safe to repeat."),
    ("504", "The outcome is unknown: the write may have committed, or still may."),
    ("507", "The disk or the memory is full."),
];

pub(super) fn document(routes: &[Route], has_users: bool) -> Value {
    let mut schemas = Schemas::new();
    let (mut paths, mut errors) = (json!({}), json!({}));
    for route in routes {
        paths[route.path][route.method.as_str().to_lowercase()] = operation(route, &mut schemas);
    }
    for (status, description) in ERRORS {
        errors[status] = json!({ "description": description, "content": { JSON: { "schema": schemas.response::<ApiError>() } } });
    }
    for (status, name) in [("401", "WWW-Authenticate"), ("503", "Retry-After")] {
        errors[status]["headers"][name] = json!({ "required": true, "schema": { "type": "string" } });
    }
    let mut named = schemas.requests.take_definitions(true);
    named.extend(schemas.responses.take_definitions(true));
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Headwater", "version": env!("CARGO_PKG_VERSION") },
        "paths": paths,
        "security": if has_users { json!([{ "basic": [] }, { "bearer": [] }]) } else { json!([]) },
        "components": {
            "schemas": named,
            "responses": errors,
            "securitySchemes": {
                "basic": { "type": "http", "scheme": "basic" },
                "bearer": { "type": "http", "scheme": "bearer", "bearerFormat": "NAME:SECRET" },
            },
        },
    })
}

fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let [own, common] =
        [route.query_schema, Common::json_schema].map(|schema| bounded(schema(&mut schemas.requests)));
    let mut parameters = Vec::new();
    if route.path.ends_with(SHARD) {
        let schema = schemas.request::<headwater_json::Name>();
        parameters.push(json!({ "name": "shard", "in": "path", "required": true, "schema": schema, "example": "orders-1" }));
    }
    let own_names = own["properties"].as_object().into_iter().flat_map(|fields| fields.keys());
    parameters.extend(own_names.map(|name| query_parameter(&own, name)));
    parameters.extend(Common::names(route.kind).iter().map(|name| query_parameter(&common, name)));
    parameters.extend(route.headers.iter().map(|(name, description)| {
        json!({ "name": name.as_str(), "in": "header", "description": description, "schema": header(name, route.kind) })
    }));
    let mut responses = (route.describe_output)(schemas);
    if let Some(stream) = responses["200"]["content"].get_mut("text/event-stream") {
        stream["schema"] = event(stream["x-message"].clone(), schemas);
    }
    for (status, _) in
        ERRORS.iter().filter(|(status, _)| !matches!(*status, "422" | "504") || route.kind == Kind::Write)
    {
        responses[status] = json!({ "$ref": format!("#/components/responses/{status}") });
    }
    let mut operation = json!({
        "operationId": route.name,
        "description": own["description"],
        "parameters": parameters,
        "responses": responses,
    });
    if let Some(body) = (route.describe_input)(schemas) {
        operation["requestBody"] = body;
    }
    operation
}

/// A stream: its text for generated clients, or one event for tools that parse it.
fn event(message: Value, schemas: &mut Schemas) -> Value {
    let events = [
        ("message", message, &["event", "data", "id"][..]),
        ("caught-up", json!({ "type": "object" }), &["event", "data", "id"]),
        ("heartbeat", json!({ "type": "object" }), &["event", "data"]),
        ("gap", schemas.response::<GapJson>(), &["event", "data"]),
        ("failure", schemas.response::<ApiError>(), &["event", "data"]),
    ];
    let events = events.map(|(name, data, required)| {
        let data = json!({ "type": "string", "contentMediaType": JSON, "contentSchema": data });
        let fields = json!({ "event": { "const": name }, "data": data });
        json!({ "type": "object", "required": required, "properties": fields })
    });
    let forms = Vec::from_iter(events.into_iter().chain([json!({ "type": "string" })]));
    json!({ "properties": { "id": { "type": "string" } }, "oneOf": forms })
}

fn header(name: &HeaderName, kind: Kind) -> Value {
    const TAG: &str = r#"(W/)?("[0-9]{1,19}"|[0-9]{1,19})"#;
    if name == IF_NONE_MATCH && kind == Kind::Write {
        json!({ "type": "string", "enum": ["*"] })
    } else if name == IF_MATCH {
        json!({ "type": "string", "pattern": format!(r"^(\*|{TAG}(, ?{TAG})*)$") })
    } else if name == IDEMPOTENCY_KEY {
        json!({ "type": "string", "minLength": 1 })
    } else {
        json!({ "type": "string" })
    }
}

fn query_parameter(query: &Value, name: &str) -> Value {
    let mut schema = query["properties"][name].as_object().cloned().unwrap_or_default();
    // An optional parameter can be absent, but not null.
    schema.retain(|_, value| !value.is_null());
    if let Some(Value::Array(types)) = schema.get("type") {
        schema["type"] = types[0].clone();
    }
    let required = query["required"].as_array().is_some_and(|names| names.contains(&name.into()));
    let description = schema.remove("description").unwrap_or("".into());
    json!({ "name": name, "in": "query", "required": required, "description": description, "schema": schema })
}
