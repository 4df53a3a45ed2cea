//! Measures the time from sending an append until another connection receives its entry.

use headwater_protocol::feed::FeedStart;

use super::*;

/// The time between two appends, in which the server becomes idle.
const PAUSE: Duration = Duration::from_millis(2);

/// Follows `shard`, which `writer` appends `data` to, with a feed or with `XREAD`.
pub(crate) fn measure(
    writer: &mut Pipeline,
    address: &str,
    (shard, data): (&str, &[u8]),
    duration: Duration,
) -> Result<Value> {
    let mut follower = writer.protocol.connect(address)?;
    follower.set_read_timeout(Some(TIMEOUT.try_into()?))?;
    let is_feed = matches!(writer.protocol, Protocol::Append(_));
    if is_feed {
        let (start, mut frame) = (FeedStart::Now.into(), BytesMut::new());
        let feed = Request::Feed { prefix: shard.into(), start, consistency: Consistency::Strong };
        RequestFrame::new(1, 0, feed).encode(&mut frame);
        follower.write_all(&frame)?;
        follower.read_exact(&mut [0])?;
    }
    let (began, mut latencies) = (Instant::now(), times());
    while began.elapsed() < duration {
        if !is_feed {
            // The server executes both commands before it responds to the first.
            follower.write_all(format!("PING\r\nXREAD BLOCK 0 STREAMS {shard} $\r\n").as_bytes())?;
            receive(&mut follower, b"+PONG")?;
        }
        std::thread::sleep(PAUSE);
        let sent = Instant::now();
        writer.send(0)?;
        receive(&mut follower, data)?;
        latencies.record(sent.elapsed().as_nanos() as u64)?;
        writer.finish(0)?;
    }
    Ok(json!({ "writes": summary(&latencies, began.elapsed()), "operations": latencies.len() }))
}

fn receive(socket: &mut TcpStream, wanted: &[u8]) -> Result {
    let (mut input, mut filled) = ([0; 4096], 0);
    while !input[..filled].windows(wanted.len()).any(|bytes| bytes == wanted) {
        match socket.read(&mut input[filled..])? {
            0 => return Err(format!("unexpected response: {}", input[..filled].escape_ascii()).into()),
            bytes => filled += bytes,
        }
    }
    Ok(())
}
