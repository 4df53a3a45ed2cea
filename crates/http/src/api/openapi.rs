//! Generates the OpenAPI document from the routes and their types.

use axum::http::HeaderName;
use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use headwater_json::GapJson;
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use super::ApiError;
use super::idempotency::IDEMPOTENCY_KEY;
use super::input::Input;
use super::output::{JSON, Output};
use super::query::Common;
use super::route::{Kind, Route, SHARD};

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

/// Collects the named schemas. No named type is used in both directions.
pub(super) struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Schemas {
    pub(super) fn request<T: JsonSchema>(&mut self) -> Value {
        bounded(self.requests.subschema_for::<T>())
    }

    pub(super) fn response<T: JsonSchema>(&mut self) -> Value {
        self.responses.subschema_for::<T>().to_value()
    }
}

pub(super) fn document(routes: &[Route], has_users: bool) -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut schemas = Schemas {
        requests: settings.clone().for_deserialize().with_transform(RecursiveTransform(bound_integer)).into(),
        responses: settings.for_serialize().into(),
    };
    let (mut paths, mut errors) = (json!({}), json!({}));
    for route in routes {
        paths[route.path][route.method.as_str().to_lowercase()] = (route.describe)(route, &mut schemas);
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

/// Describes a route with the query `Q`, the body `I` and the result `O`.
pub(super) fn operation<Q: JsonSchema, I: Input, O: Output>(route: &Route, schemas: &mut Schemas) -> Value {
    let [own, common] =
        [Q::json_schema, Common::json_schema].map(|schema| bounded(schema(&mut schemas.requests)));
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
    let mut responses = O::describe(schemas);
    if let Some(stream) = responses["200"]["content"].get_mut("text/event-stream") {
        stream["schema"] = event(stream["x-message"].clone(), schemas);
    }
    for (status, _) in
        ERRORS.iter().filter(|(status, _)| !matches!(*status, "422" | "504") || route.kind == Kind::Write)
    {
        responses[status] = json!({ "$ref": format!("#/components/responses/{status}") });
    }
    let mut operation = json!({
        "operationId": Q::schema_name(),
        "description": own["description"],
        "parameters": parameters,
        "responses": responses,
    });
    if let Some(body) = I::describe(schemas) {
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

/// A generator transforms only its named schemas, so an inline one needs this.
fn bounded(mut schema: Schema) -> Value {
    RecursiveTransform(bound_integer).transform(&mut schema);
    schema.to_value()
}

/// Validators ignore the formats of unsigned integers.
fn bound_integer(schema: &mut Schema) {
    let maximum = match schema.get("format").and_then(Value::as_str) {
        Some("uint32") => u32::MAX.into(),
        Some("uint64") => u64::MAX,
        _ => return,
    };
    schema.ensure_object().entry("maximum").or_insert(maximum.into());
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
