//! Constraints that the derived JSON schemas lack.

use schemars::{Schema, json_schema};

/// Padded base64 whose unused bits are 0.
const BASE64: &str = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$";

/// Requires exactly one of `data` and `data_base64`.
pub(crate) fn has_data(schema: &mut Schema) {
    let has =
        |field: &str| json_schema!({ "required": [field], "properties": { field: { "type": "string" } } });
    require(schema, json_schema!({ "oneOf": [has("data"), has("data_base64")] }));
    schema.ensure_object()["properties"]["data_base64"]["pattern"] = BASE64.into();
}

/// Requires a commit to have an operation or a condition.
pub(crate) fn has_items(schema: &mut Schema) {
    let has = |field: &str| json_schema!({ "required": [field], "properties": { field: { "minItems": 1 } } });
    require(schema, json_schema!({ "anyOf": [has("operations"), has("conditions")] }));
}

/// Requires exactly one of `seqno` and `removed`.
pub(crate) fn has_result(schema: &mut Schema) {
    require(schema, json_schema!({ "oneOf": [{ "required": ["seqno"] }, { "required": ["removed"] }] }));
}

/// Adds a constraint that only validators see. Code generators would take its alternatives for the type.
fn require(schema: &mut Schema, constraint: Schema) {
    schema.insert("if".into(), constraint.into());
    schema.insert("else".into(), false.into());
}
