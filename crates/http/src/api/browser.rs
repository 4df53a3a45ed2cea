//! Keeps a foreign web page from using the API through a visitor's browser (P2). No I/O.

use std::net::IpAddr;

use axum::http::header::{self, HOST, HeaderName, ORIGIN};
use axum::http::{HeaderMap, HeaderValue, StatusCode};

static FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The response headers that a page of an allowed origin can read, besides the standard ones.
const EXPOSED: &str = "etag, headwater-lsn, idempotency-key-unsupported, retry-after";

/// The request's origin, if it is one of `origins`.
pub(super) fn allowed_origin<'a>(headers: &'a HeaderMap, origins: &[String]) -> Option<&'a HeaderValue> {
    origins.iter().find_map(|allowed| headers.get(ORIGIN).filter(|origin| *origin == allowed))
}

/// The response to a CORS preflight from an allowed origin.
pub(super) fn preflight(request: &HeaderMap) -> (StatusCode, HeaderMap) {
    let mut headers = HeaderMap::new();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST, PUT, DELETE"));
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, 600.into());
    if let Some(names) = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    (StatusCode::NO_CONTENT, headers)
}

/// Lets a page of `origin` read a response. No response can be cached, so none needs `Vary`.
pub(super) fn share_with(origin: HeaderValue, response: &mut HeaderMap) {
    response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    response.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    response.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED));
}

/// Rejects a request that a page of another origin caused, unless that is one of `origins`.
///
/// Browsers send `Sec-Fetch-Site` to HTTPS and loopback addresses. Elsewhere they send `Origin` with every write, and
/// with every read whose response a script could see. The response's headers block the remaining reads.
pub(super) fn check_origin(headers: &HeaderMap, origins: &[String]) -> Result<(), &'static str> {
    let is_own = match (headers.get(&FETCH_SITE), headers.get(ORIGIN)) {
        (Some(site), _) => site == "same-origin" || site == "none",
        (None, Some(origin)) => {
            let authority = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
            authority.zip(headers.get(HOST)).is_some_and(|((_, authority), host)| host == authority)
        }
        (None, None) => true,
    };
    let passes = is_own || allowed_origin(headers, origins).is_some();
    passes
        .then_some(())
        .ok_or("requests from web pages of other origins are refused; add the origin to http_origins")
}

/// Rejects a name that a foreign page may have pointed at this node, to become its origin (DNS rebinding). With
/// authentication, such a page lacks the credentials.
pub(super) fn check_host(headers: &HeaderMap, names: &[String]) -> Result<(), String> {
    // A browser always sends it.
    let Some(host) = headers.get(HOST) else { return Ok(()) };
    let name = without_port(host.to_str().unwrap_or_default());
    let mut names = names.iter().map(String::as_str).chain(["localhost"]);
    if names.any(|known| known.eq_ignore_ascii_case(name))
        || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
    {
        return Ok(());
    }
    Err(format!("the host name `{name}` is not this node's; add it to http_hosts, or enable authentication"))
}

pub(super) fn without_port(address: &str) -> &str {
    address.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).map_or(address, |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(text: &str) -> HeaderMap {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs
            .map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_bytes(value.as_bytes()).unwrap()))
            .collect()
    }

    #[test]
    fn only_the_same_origin_and_allowed_ones_pass() {
        for (text, passes) in [
            ("", true),
            ("origin=http://db:7800", true),
            ("sec-fetch-site=none", true),
            ("sec-fetch-site=same-origin origin=https://proxy", true),
            ("sec-fetch-site=same-site", false),
            ("sec-fetch-site=cross-site origin=http://db:7800", false),
            ("origin=http://db:3000", false),
            ("origin=http://db", false),
            ("origin=null", false),
            ("sec-fetch-site=cross-site origin=https://app", true),
            ("origin=http://app", false),
            ("origin=https://app.example", false),
        ] {
            assert_eq!(
                check_origin(&headers(&format!("host=db:7800 {text}")), &["https://app".into()]).is_ok(),
                passes,
                "{text}"
            );
        }
    }

    #[test]
    fn only_addresses_and_known_names_pass() {
        let passes = |host| check_host(&headers(&format!("host={host}")), &["db".into()]).is_ok();
        for host in ["DB", "db:80", "localhost:1", "10.0.0.1:7800", "[::1]", "[::1]:7800"] {
            assert!(passes(host), "{host}");
        }
        for host in ["", "db.example", "localhost.example:1", "127.0.0.1.example", "dé"] {
            assert!(!passes(host), "{host}");
        }
    }
}
