//! The network between a primary and its remote replicas and clients.

use std::net::TcpListener;
use std::time::Duration;

use headwater_harness::bench::machine::{quantiles, round_trips_via};
use headwater_harness::delay::DelayProxy;

use super::Failure;

/// How a server is reached.
pub enum Route {
    /// At its own address.
    Direct(String),
    /// Through a proxy.
    Delayed(DelayProxy),
}

impl Route {
    /// A route to `server` that adds `round_trip`. Zero means no proxy.
    pub fn new(server: &str, round_trip: Duration) -> Result<Route, Failure> {
        if round_trip.is_zero() {
            return Ok(Route::Direct(server.into()));
        }
        DelayProxy::start(server, round_trip).map(Route::Delayed).map_err(|e| format!("delay proxy: {e}"))
    }

    /// The address to connect to.
    pub fn address(&self) -> &str {
        match self {
            Route::Direct(address) => address,
            Route::Delayed(proxy) => proxy.address(),
        }
    }

    /// The p50 and p99 of a one-byte echo over a route that adds `round_trip`.
    pub fn measure(round_trip: Duration) -> Result<(Duration, Duration), Failure> {
        let failed = |e| format!("cannot measure the round trip: {e}");
        let listener = TcpListener::bind(("127.0.0.1", 0)).map_err(failed)?;
        let route = Route::new(&listener.local_addr().map_err(failed)?.to_string(), round_trip)?;
        round_trips_via(route.address(), &listener, 200).map(quantiles).map_err(failed)
    }
}
