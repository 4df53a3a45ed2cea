//! What all API requests of a node share, and the check of each request's sender.

use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderMap;
use headwater_forward::Forwarder;
use headwater_node::memory::{Account, Memory};
use headwater_node::{ConnectionPermits, Current, Host, Stop};

use super::browser;
use super::error::{ApiError, Result};
use crate::auth::{Authenticator, Login};
use crate::peer::Peer;

/// The settings of the data API.
pub struct ApiOptions {
    pub(super) entry_bytes_max: usize,
    hosts: Vec<String>,
    pub(super) origins: Vec<String>,
}

impl ApiOptions {
    /// `hosts` are the names of `http_hosts`.
    pub fn new<'a>(entry_bytes_max: usize, hosts: impl Iterator<Item = &'a str>) -> ApiOptions {
        ApiOptions { entry_bytes_max, hosts: hosts.map(String::from).collect(), origins: Vec::new() }
    }

    /// Lets the web pages of `http_origins` use the API.
    pub fn with_origins<'a>(self, origins: impl Iterator<Item = &'a str>) -> ApiOptions {
        ApiOptions { origins: origins.map(String::from).collect(), ..self }
    }
}

pub(super) struct ApiState {
    pub(super) options: ApiOptions,
    pub(super) authenticator: Option<Arc<Authenticator>>,
    pub(super) current: Current,
    places: ConnectionPermits,
    memory: Memory,
    pub(super) stop: Stop,
    pub(super) forwarder: Forwarder,
    /// The time limit of a request that sets none.
    pub(super) timeout: Duration,
}

/// The sender of an admitted request.
pub(super) struct Caller {
    /// `None` only if authentication is off.
    pub(super) login: Option<Login>,
    pub(super) account: Account,
    pub(super) peer: Arc<Peer>,
}

impl ApiState {
    pub(super) fn new(
        mut options: ApiOptions,
        host: &Host,
        authenticator: Option<Arc<Authenticator>>,
    ) -> ApiState {
        let own = host.doors.http.iter().chain([&host.address]);
        options.hosts.extend(own.map(|address| browser::without_port(address).to_owned()));
        ApiState {
            options,
            authenticator,
            current: host.current.clone(),
            places: host.places.clone(),
            memory: host.memory().clone(),
            stop: host.stop.clone(),
            forwarder: Forwarder::new(host),
            timeout: host.common.deadline,
        }
    }

    /// Checks who sent a request, and makes its connection a session.
    pub(super) async fn admit(&self, headers: &HeaderMap, peer: &Arc<Peer>) -> Result<Caller> {
        browser::check_origin(headers, &self.options.origins).map_err(ApiError::denied)?;
        let login = match &self.authenticator {
            Some(authenticator) => Some(authenticator.login(headers).await?),
            None => {
                browser::check_host(headers, &self.options.hosts).map(|()| None).map_err(ApiError::denied)?
            }
        };
        let account = peer.start_session(&self.places, &self.memory).await?;
        Ok(Caller { login, account, peer: peer.clone() })
    }
}
