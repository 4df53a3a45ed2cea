//! Finds a request's route, and connects a typed handler to HTTP.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::header::{
    CONTENT_ENCODING, CONTENT_RANGE, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE, TRANSFER_ENCODING,
};
use axum::http::request::Parts;
use axum::http::{HeaderName, Method, StatusCode};
use axum::response::Response;
use futures_util::future::BoxFuture;
use headwater_node::Gate;
use headwater_protocol::ShardName;
use hyper::body::{Body, Incoming};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::call::Call;
use super::error::{ApiError, Result};
use super::events::LAST_EVENT_ID;
use super::idempotency::{IDEMPOTENCY_KEY, request_id};
use super::input::Input;
use super::output::{Encoder, Output};
use super::query::{self, Kind};
use super::schemas::Schemas;
use super::state::{ApiState, Caller};

/// The end of a path that names a shard. It matches the rest of the path, including slashes.
pub(super) const SHARD: &str = "{shard}";

/// Headers that change a request's meaning. A route that does not implement one rejects it.
static BINDING_HEADERS: [HeaderName; 5] =
    [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE, CONTENT_ENCODING, CONTENT_RANGE];

type Handler = dyn for<'a> Fn(
        &'a Arc<ApiState>,
        Caller,
        Parts,
        Option<ShardName>,
        &'a mut Incoming,
    ) -> BoxFuture<'a, Result<Response>>
    + Send
    + Sync;

pub(super) struct Route {
    pub(super) method: Method,
    pub(super) path: &'static str,
    pub(super) kind: Kind,
    /// The request headers that it implements, each with a description.
    pub(super) headers: Vec<(HeaderName, &'static str)>,
    /// The name of its operation in the OpenAPI document.
    pub(super) name: Cow<'static, str>,
    pub(super) query_schema: fn(&mut SchemaGenerator) -> Schema,
    pub(super) describe_input: fn(&mut Schemas) -> Option<Value>,
    pub(super) describe_output: fn(&mut Schemas) -> Value,
    handler: Box<Handler>,
}

impl Route {
    /// `Q` has the query parameters. Its name and its comment are those of the operation in the OpenAPI document.
    pub(super) fn new<Q, I, O, F>(
        method: Method,
        path: &'static str,
        kind: Kind,
        run: fn(Call, Q, I) -> F,
    ) -> Route
    where
        Q: DeserializeOwned + JsonSchema + Send + 'static,
        I: Input,
        O: Output,
        F: Future<Output = Result<O>> + Send + 'static,
    {
        let handler: Box<Handler> =
            Box::new(move |api, mut caller, Parts { uri, headers, .. }, shard, body| {
                Box::pin(async move {
                    let (common, query) = query::parse(uri.query(), kind)?;
                    let encoder = Encoder::new(caller.account.clone(), kind == Kind::Write);
                    let has_body = !body.is_end_stream();
                    let (input, _charge) =
                        I::read(body, &caller.account, api.options.entry_bytes_max).await?;
                    // A client can take any time to send its body.
                    if let Some(login) = caller.login.as_mut().filter(|_| has_body) {
                        login.user = Box::pin(login.renew()).await?;
                    }
                    let _writing = (kind == Kind::Write).then(|| caller.peer.writing.subscribe());
                    let key = if kind == Kind::Write { request_id(&headers)? } else { None };
                    let user = caller.login.as_ref().map(|login| login.user.clone());
                    let call = Call {
                        key,
                        api: api.clone(),
                        gate: Gate::new(user, caller.account.clone()),
                        caller,
                        headers,
                        shard,
                        consistency: common.consistency.unwrap_or_default(),
                        mode: common.commit,
                        timeout: common.timeout_ms.map_or(api.timeout, |ms| Duration::from_millis(ms.into())),
                        arrival: Instant::now(),
                    };
                    match run(call, query, input).await {
                        Ok(output) => output.respond(&encoder).await,
                        Err(error) => Err(error),
                    }
                })
            });
        let key = (
            IDEMPOTENCY_KEY,
            "A unique id for this write, of up to 255 ASCII characters. A repetition returns the first result.",
        );
        let headers = Vec::from_iter((kind == Kind::Write).then_some(key));
        Route {
            method,
            path,
            kind,
            headers,
            name: Q::schema_name(),
            query_schema: Q::json_schema,
            describe_input: I::describe,
            describe_output: O::describe,
            handler,
        }
    }

    pub(super) fn header(mut self, header: (HeaderName, &'static str)) -> Route {
        self.headers.push(header);
        self
    }

    /// Whether it serves a stream at `path`.
    pub(super) fn streams_at(&self, path: &str) -> bool {
        self.matches(path).is_some() && self.headers.iter().any(|(name, _)| name == LAST_EVENT_ID)
    }

    /// If the path matches, the part that names the shard, if any.
    fn matches<'a>(&self, path: &'a str) -> Option<Option<&'a str>> {
        match self.path.strip_suffix(SHARD) {
            Some(start) => path.strip_prefix(start).map(Some),
            None => (path == self.path).then_some(None),
        }
    }
}

pub(super) async fn dispatch(
    routes: &[Route],
    api: &Arc<ApiState>,
    caller: Caller,
    head: Parts,
    body: &mut Incoming,
) -> Result<Response> {
    let (route, shard) = find(routes, &head)?;
    let is_unsupported = |name: &&HeaderName| {
        BINDING_HEADERS.contains(name) && route.headers.iter().all(|(known, _)| known != *name)
    };
    if let Some(name) = head.headers.keys().find(is_unsupported) {
        return Err(ApiError::invalid(format!(
            "{} {} does not support the header {name}",
            route.method, route.path
        )));
    }
    if head
        .headers
        .get_all(TRANSFER_ENCODING)
        .iter()
        .any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"chunked"))
    {
        return Err(ApiError::invalid("the only supported Transfer-Encoding is chunked"));
    }
    (route.handler)(api, caller, head, shard, body).await
}

fn find<'a>(routes: &'a [Route], head: &Parts) -> Result<(&'a Route, Option<ShardName>)> {
    let method = if head.method == Method::HEAD { &Method::GET } else { &head.method };
    let matching = || routes.iter().filter_map(|route| Some((route, route.matches(head.uri.path())?)));
    if let Some((route, shard)) = matching().find(|(route, _)| route.method == method) {
        let name = |text| ShardName::new(&query::decode(text)?).map_err(ApiError::invalid);
        return Ok((route, shard.map(name).transpose()?));
    }
    let allowed = Vec::from_iter(matching().map(|(route, _)| route.method.as_str()));
    if allowed.is_empty() {
        return Err(ApiError::new(
            StatusCode::NOT_FOUND,
            "no-route",
            "unknown path; /v1/openapi.json lists the routes",
        ));
    }
    Err(ApiError::wrong_method(allowed.join(", ")))
}
