//! The query with which postgres.js 3 learns the array types when it connects.

use pgwire::api::Type;

use super::lexeme::{Bindings, Lexeme};
use crate::rows::Row;
use crate::value::Value;

const QUERY: &str = "SELECT b.oid, b.typarray FROM pg_type a LEFT JOIN pg_type b ON b.oid = a.typelem
    WHERE a.typcategory = 'A' GROUP BY b.oid, b.typarray ORDER BY b.oid";

/// Returns the result's columns if `query` is that query.
pub(super) fn recognize(query: &[Lexeme]) -> Option<(Vec<(String, Type)>, Bindings)> {
    let mut bindings = Bindings::default();
    let columns = || ["oid", "typarray"].map(|name| (name.into(), Type::OID)).into();
    bindings.matches(QUERY, query).then(|| (columns(), bindings))
}

/// The element type and the array type of each array that a parameter can be.
pub(super) fn rows() -> [Row; 3] {
    [[Type::NAME, Type::NAME_ARRAY], [Type::TEXT, Type::TEXT_ARRAY], [Type::VARCHAR, Type::VARCHAR_ARRAY]]
        .map(|types| types.map(|of_type| Some(Value::Integer(of_type.oid().cast_signed()))).into())
}
