//! The `parse` and `show` functions of this crate's settings.

use std::path::PathBuf;

use headwater_node::memory::Quota;
use headwater_settings::{InvalidValue, bytes, de, is_off, list};
use serde::de::Error;
use serde::{Deserializer, Serialize, Serializer};

/// Parses the path of an etcd credential file. An empty value means unset, as it does for `etcd`.
pub(super) fn etcd_file<'de, D: Deserializer<'de>>(input: D) -> Result<Option<PathBuf>, D::Error> {
    de::optional_text(input)?
        .map_or(Ok(None), |path| de::file(serde_json::Value::from(path)).map_err(Error::custom))
}

pub(super) fn host_names<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let names = de::list(input)?;
    if let Some(name) =
        list(&names).find(|name| name.contains(|c: char| !c.is_ascii_alphanumeric() && !"-._".contains(c)))
    {
        return Err(Error::custom(InvalidValue::expected(
            "a host name without a scheme, port or wildcard",
            name,
        )));
    }
    Ok(names)
}

pub(super) fn origins<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let expected = "an origin such as https://app.example.com:8443, without a path or wildcard";
    let parse = |text| origin(text).ok_or_else(|| Error::custom(InvalidValue::expected(expected, text)));
    let texts = de::list(input)?;
    Ok(list(&texts).map(parse).collect::<Result<Vec<_>, D::Error>>()?.join(","))
}

/// An origin as browsers send it: in lower case, and without its scheme's default port.
fn origin(text: &str) -> Option<String> {
    let text = text.strip_suffix('/').unwrap_or(text).to_ascii_lowercase();
    let (scheme, authority) = text.split_once("://")?;
    let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse::<u16>().ok()?)),
        None => (authority, None),
    };
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let host = match host.strip_prefix('[') {
        Some(ip) => format!("[{}]", ip.strip_suffix(']')?.parse::<std::net::Ipv6Addr>().ok()?),
        None => is_name(host).then_some(host)?.into(),
    };
    is_name(scheme).then(|| match (scheme, port) {
        ("http", Some(80)) | ("https", Some(443)) | (_, None) => format!("{scheme}://{host}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}"),
    })
}

pub(super) fn size_or_off<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u64>, D::Error> {
    // Try the size first, so that `0` means "keep no file locally" and is not parsed as off.
    de::parsed(input, |text| {
        bytes(text).map(Some).or_else(|error| if is_off(text) { Ok(None) } else { Err(error) })
    })
}

pub(super) fn show_size_or_off<S: Serializer>(size: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    size.map_or(Quota::Off, Quota::Bytes).serialize(serializer)
}
