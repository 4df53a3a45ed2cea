//! Lets more requests share the next one-sided read, which serves only those that arrived before it was sent (R1, E7).

/// How often at most the sender yields.
const ROUNDS_MAX: usize = 8;

/// Yields while the number of `waiting` requests changes, so that those which have already arrived on other connections
/// can join. It does not yield if that is 0. A batching timer would delay reads on an idle node.
pub async fn collect_requests(waiting: impl Fn() -> usize) {
    let mut before = 0;
    for _ in 0..ROUNDS_MAX {
        let now = waiting();
        if std::mem::replace(&mut before, now) == now {
            return;
        }
        tokio::task::yield_now().await;
    }
}
