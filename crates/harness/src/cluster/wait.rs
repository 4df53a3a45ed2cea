//! Waiting for conditions.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use headwater_client::{ClientError, Options};
use headwater_protocol::Error;

/// How long a condition may take to come true before a test gives it up: far longer than it ever should.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// How often a condition is looked at.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until `look` gives something. Panics, saying `what` did not happen, after [`PATIENCE`].
pub async fn eventually<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(began.elapsed() < PATIENCE, "timed out after {PATIENCE:?} waiting until: {what}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Asks until the node refuses because it is not far enough ([`Error::ReplicaBehind`]). Panics if it answers anything else:
/// a read that cannot be as strong as asked is never served weaker. That its word comes too late on a busy machine is no fault.
pub async fn assert_behind<T: Debug, F: Future<Output = Result<T, ClientError>>>(mut ask: impl FnMut() -> F) {
    let began = Instant::now();
    loop {
        match ask().await {
            Err(ClientError::Refused(Error::ReplicaBehind { .. })) => return,
            Err(ClientError::Timeout { .. }) if began.elapsed() < PATIENCE => {}
            other => panic!("expected ReplicaBehind, got {other:?}"),
        }
    }
}

/// A client that has met its nodes. Tries on while none of them answers in time.
pub async fn connect(options: Options) -> headwater_client::Client {
    let connected = || async { headwater_client::Client::connect(options.clone()).await.ok() };
    eventually("a serving node is reachable", connected).await
}
