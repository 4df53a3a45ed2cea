//! The JSON schemas by which requests and responses describe themselves in the OpenAPI document.

use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

/// Collects the named schemas. No named type is used in both directions.
pub(super) struct Schemas {
    pub(super) requests: SchemaGenerator,
    pub(super) responses: SchemaGenerator,
}

impl Schemas {
    pub(super) fn new() -> Schemas {
        let settings = SchemaSettings::draft2020_12()
            .with(|settings| settings.definitions_path = "/components/schemas".into());
        Schemas {
            requests: settings
                .clone()
                .for_deserialize()
                .with_transform(RecursiveTransform(bound_integer))
                .into(),
            responses: settings.for_serialize().into(),
        }
    }

    pub(super) fn request<T: JsonSchema>(&mut self) -> Value {
        bounded(self.requests.subschema_for::<T>())
    }

    pub(super) fn response<T: JsonSchema>(&mut self) -> Value {
        self.responses.subschema_for::<T>().to_value()
    }
}

/// The OpenAPI media type of raw data.
pub(super) fn raw_media() -> Value {
    json!({ "schema": { "type": "string", "format": "binary" } })
}

/// A generator transforms only its named schemas, so an inline one needs this.
pub(super) fn bounded(mut schema: Schema) -> Value {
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
