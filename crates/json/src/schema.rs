//! Constraints that the derived JSON schemas lack.

use schemars::{Schema, json_schema};

/// Padded base64 whose unused bits are 0.
const BASE64: &str = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$";

/// Requires exactly one of `data` and `data_base64`.
pub(crate) fn has_data(schema: &mut Schema) {
    let has =
        |field: &str| json_schema!({ "required": [field], "properties": { field: { "type": "string" } } });
    schema.insert("oneOf".into(), vec![has("data"), has("data_base64")].into());
    schema.ensure_object()["properties"]["data_base64"]["pattern"] = BASE64.into();
}
