//! HTTP responses that stay open while the users change.

use headwater_tests::kit::{EventStream, NodeExt};
use tokio::time::timeout;

use super::*;

async fn subscribe(http: &str, user: &str, secret: &str) -> EventStream {
    EventStream::open(http, &format!("Authorization: Bearer {user}:{secret}\r\n")).await
}

/// Waits for the next event. Returns false at the end of the stream.
async fn has_event(events: &mut EventStream) -> bool {
    events.next().await.is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_stream_ends_when_its_user_is_removed_or_gets_another_secret() {
    let files = Files::new();
    let users = ["removed", "rotated", "kept"].map(|user| (user, files.user(&[user, "--role", "reader"])));
    let mut node = files.rw();
    node.start().await;
    let http = node.http_address().await;
    let mut streams = Vec::new();
    for (user, secret) in &users {
        let mut events = subscribe(&http, user, secret).await;
        assert!(has_event(&mut events).await, "{user}");
        streams.push(events);
    }
    files.user(&["removed", "--remove"]);
    let secret = files.user(&["rotated"]);
    let mut kept = streams.pop().unwrap();
    for mut events in streams {
        timeout(PATIENCE, async { while has_event(&mut events).await {} }).await.expect("the stream ends");
    }
    let mut rotated = subscribe(&http, "rotated", &secret).await;
    assert!(has_event(&mut rotated).await);
    // Skips the events that were sent before the change.
    while timeout(std::time::Duration::from_millis(10), has_event(&mut kept)).await == Ok(true) {}
    assert!(has_event(&mut kept).await, "the other user's stream continues");
}
