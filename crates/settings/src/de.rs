//! The value parsers as functions for serde's `deserialize_with`.
//!
//! Each converts a TOML integer, boolean or array to the text of the equivalent flag, and parses that.

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use bytesize::ByteSize;
use serde::de::{DeserializeOwned, Error, IntoDeserializer};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::{InvalidValue, is_off, path};

impl Error for InvalidValue {
    fn custom<T: Display>(reason: T) -> InvalidValue {
        reason.to_string().into()
    }

    fn unknown_variant(text: &str, keywords: &'static [&'static str]) -> InvalidValue {
        InvalidValue::not_one_of(keywords, text)
    }
}

fn scalar<E: Error>(value: Value) -> Result<String, E> {
    let found = match value {
        Value::String(text) => return Ok(text),
        Value::Number(number) if !number.is_f64() => return Ok(number.to_string()),
        Value::Bool(false) => return Ok("false".into()),
        Value::Bool(true) => "true",
        Value::Array(_) => "an array",
        Value::Object(_) => "a table or a date",
        Value::Number(_) | Value::Null => "a floating-point number",
    };
    Err(E::custom(format!("expected a quoted string or an integer, not {found}")))
}

/// Text, unchanged.
pub fn text<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    scalar(Value::deserialize(input)?)
}

/// Text, unchanged; `None` if it is empty.
pub fn optional_text<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    Ok(Option::deserialize(input)?.map(scalar).transpose()?.filter(|text| !text.is_empty()))
}

/// The result of `parse`.
pub fn parsed<'de, D: Deserializer<'de>, T, E: Display>(
    input: D,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<T, D::Error> {
    parse(&text(input)?).map_err(Error::custom)
}

/// The result of `parse`; `None` if the value is empty or [off](is_off).
pub fn optional<'de, D: Deserializer<'de>, T>(
    input: D,
    parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
) -> Result<Option<T>, D::Error> {
    let text = optional_text(input)?.filter(|text| !is_off(text));
    text.as_deref().map(parse).transpose().map_err(Error::custom)
}

/// See [`crate::duration`].
pub fn duration<'de, D: Deserializer<'de>>(input: D) -> Result<Duration, D::Error> {
    parsed(input, crate::duration)
}

/// See [`crate::bytes`].
pub fn bytes<'de, D: Deserializer<'de>>(input: D) -> Result<ByteSize, D::Error> {
    parsed(input, crate::bytes).map(ByteSize)
}

/// See [`crate::number`].
pub fn number<'de, D: Deserializer<'de>, T: TryFrom<u64>>(input: D) -> Result<T, D::Error> {
    let number = parsed(input, crate::number)?;
    number.try_into().map_err(|_| Error::custom(format!("{number} is too large")))
}

/// Trimmed text, with every spelling of a [switch](crate::switch) replaced by `on` or `off`.
fn word<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let text = match Value::deserialize(input)? {
        Value::Bool(on) => on.to_string(),
        value => scalar(value)?,
    };
    Ok(crate::switch(&text).map_or(text.trim(), |on| if on { "on" } else { "off" }).into())
}

/// A variant of an enum whose serialized names are in lower case.
pub fn keyword<'de, D: Deserializer<'de>, T: DeserializeOwned>(input: D) -> Result<T, D::Error> {
    let word = word(input)?.to_lowercase();
    T::deserialize(word.into_deserializer()).map_err(|error: InvalidValue| Error::custom(error))
}

/// `auto` (also written `on`), `off`, or the result of `parse`.
pub fn auto_off_or<'de, D: Deserializer<'de>>(
    input: D,
    parse: impl FnOnce(&str) -> Result<String, InvalidValue>,
) -> Result<String, D::Error> {
    match word(input)? {
        word if word.is_empty() || is_off(&word) => Ok("off".into()),
        word if crate::keyword(&word, &["auto", "on"]).is_ok() => Ok("auto".into()),
        word => parse(&word).map_err(Error::custom),
    }
}

/// A list or an array, as comma-separated text; empty if it is [off](is_off).
pub fn list<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    match Value::deserialize(input)? {
        Value::Array(items) => Ok(items.into_iter().map(scalar).collect::<Result<Vec<_>, _>>()?.join(",")),
        value => scalar(value).map(|text| if is_off(&text) { String::new() } else { text }),
    }
}

/// See [`crate::addresses`].
pub fn addresses<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    crate::addresses(&list(input)?).map_err(Error::custom)
}

/// The path of an optional file; see [`path::file`].
pub fn file<'de, D: Deserializer<'de>, P: From<String>>(input: D) -> Result<Option<P>, D::Error> {
    let Some(text) = Option::deserialize(input)?.map(scalar).transpose()? else { return Ok(None) };
    Ok(path::file(Path::new(&text)).map_err(Error::custom)?.is_some().then(|| text.into()))
}

/// The path of an optional directory, or `none`; see [`path::directory`].
pub fn directory<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    parsed(input, |text| path::directory(Path::new(text)).map(|dir| dir.map_or("none", |_| text).into()))
}
