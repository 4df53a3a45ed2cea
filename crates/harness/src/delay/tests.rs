use futures_util::FutureExt;
use tokio::time::timeout;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

async fn echo_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (mut from, mut to) = listener.accept().await.unwrap().0.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from, &mut to).await });
        }
    });
    address
}

/// How long `sent` and the end of the stream take to come back.
async fn echo(proxy: &DelayProxy, sent: &[u8]) -> Duration {
    let (mut from, mut to) = TcpStream::connect(proxy.address()).await.unwrap().into_split();
    let (began, mut received) = (Instant::now(), Vec::new());
    let send = async move { to.write_all(sent).await };
    let both = async { tokio::try_join!(send, from.read_to_end(&mut received)) };
    timeout(TIMEOUT, both).await.unwrap().unwrap();
    assert!(received == sent, "the bytes differ");
    began.elapsed()
}

#[tokio::test]
async fn bytes_arrive_in_order_and_never_early() {
    let round_trip = Duration::from_millis(40);
    let proxy = DelayProxy::start(&echo_server().await, round_trip).unwrap();
    assert!(echo(&proxy, b"x").await >= round_trip);
    let bulk: Vec<u8> = (0..200_000).map(|i| (i % 251) as u8).collect();
    proxy.limit_bandwidth(Some(2_000_000));
    assert!(echo(&proxy, &bulk).await >= round_trip + Duration::from_millis(100));
}

#[tokio::test]
async fn a_selective_proxy_delays_only_marked_connections() {
    let proxy = DelayProxy::selective(&echo_server().await, HOUR, "far").unwrap();
    echo(&proxy, b"from near").await;
    assert!(timeout(Duration::from_millis(50), echo(&proxy, b"from far")).await.is_err());
}

#[tokio::test]
async fn it_reads_ahead_up_to_a_bound() {
    let bytes = vec![0; (CHUNKS_MAX + 3) * CHUNK_BYTES];
    let (mut unread, unlimited) = (&bytes[..], AtomicU64::new(0));
    let forwarding = tokio::task::unconstrained(forward(&mut unread, tokio::io::sink(), HOUR, &unlimited));
    assert!(forwarding.now_or_never().is_none());
    assert_eq!(unread.len(), 3 * CHUNK_BYTES);
}
