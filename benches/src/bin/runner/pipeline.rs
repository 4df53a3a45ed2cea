//! A closed-loop load generator for Headwater, Redis and etcd that costs less than the servers.
//!
//! One thread sends pre-encoded requests. Each connection sends a batch, and waits for all its responses.

pub(crate) mod delivery;
mod http;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use benches::load::times;
use bytes::{Bytes, BytesMut};
use headwater_protocol::commit::Commit;
use headwater_protocol::frame::{CLIENT, OPENING_BYTES, opening};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::{Consistency, ShardName};
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use rustix::fd::OwnedFd;
use serde_json::{Value, json};

use self::http::Http;
use crate::Result;
use crate::results::summary;
use crate::workload::{Call, Load};

const TIMEOUT: Timespec = Timespec { tv_sec: 30, tv_nsec: 0 };
/// The message kind of a successful head read.
const HEAD_RESPONSE: u8 = 129;
/// That of a successful commit.
const COMMITTED: u8 = 139;
/// More than a response adds to its entry.
const OVERHEAD_BYTES_MAX: usize = 1024;

pub(crate) enum Protocol {
    Head(Consistency),
    Append(Bytes),
    /// With the header of the expected bulk string.
    RedisGet(String),
    RedisXadd(Bytes),
    Http(Box<Http>),
}

impl Protocol {
    pub(crate) fn redis(entry_bytes: usize) -> Protocol {
        Protocol::RedisGet(format!("${entry_bytes}\r\n"))
    }

    pub(crate) fn http(call: Call, entry_bytes: usize) -> Protocol {
        Protocol::Http(Http::new(call, entry_bytes).into())
    }

    fn connect(&self, address: &str) -> Result<TcpStream> {
        let mut socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        if let Protocol::Head(_) | Protocol::Append(_) = self {
            socket.write_all(&opening(CLIENT))?;
            socket.read_exact(&mut [0; OPENING_BYTES])?;
        }
        Ok(socket)
    }

    fn encode(&self, id: u64, name: &str, out: &mut BytesMut) -> Result {
        match *self {
            Protocol::Head(consistency) => {
                let request = Request::Head { shard: ShardName::new(name)?, consistency };
                RequestFrame { id, deadline_ms: 0, request }.encode(out);
            }
            Protocol::Append(ref data) => {
                let commit = Commit::new().append(&ShardName::new(name)?, data.clone());
                RequestFrame::new(id, 0, Request::Commit { commit, mode: None }).encode(out);
            }
            Protocol::Http(ref http) => out.extend(http.request(name).bytes()),
            Protocol::RedisXadd(ref data) => {
                out.extend(redis::cmd("XADD").arg(&[name, "*", "d"]).arg(&data[..]).get_packed_command())
            }
            Protocol::RedisGet(_) => {
                out.extend(format!("*2\r\n$3\r\nGET\r\n${}\r\n{name}\r\n", name.len()).bytes())
            }
        }
        Ok(())
    }

    /// The size of the first response, if it is complete. Fails unless it is a success with an entry.
    fn response_bytes(&self, input: &[u8], entry_bytes: usize) -> Result<Option<usize>> {
        let (is_success, bytes) = match (self, input) {
            (Protocol::Head(_), &[a, b, c, d, kind, ..]) => {
                let bytes = 4 + u32::from_le_bytes([a, b, c, d]) as usize;
                (kind == HEAD_RESPONSE && bytes > entry_bytes, bytes)
            }
            (Protocol::Append(_), &[a, b, c, d, kind, ..]) => {
                (kind == COMMITTED, 4 + u32::from_le_bytes([a, b, c, d]) as usize)
            }
            (Protocol::RedisXadd(_), &[b'$', tens @ b'1'..=b'9', ones @ b'0'..=b'9', ..]) => {
                (true, "$00\r\n\r\n".len() + usize::from(10 * (tens - b'0') + (ones - b'0')))
            }
            (Protocol::RedisXadd(_), [_, _, _, ..]) => (false, 0),
            (Protocol::Head(_) | Protocol::Append(_) | Protocol::RedisXadd(_), _) => return Ok(None),
            (Protocol::Http(http), _) => match http.check(input)? {
                Some(checked) => checked,
                None => return Ok(None),
            },
            (Protocol::RedisGet(header), _) => {
                (header.bytes().zip(input).all(|(a, &b)| a == b), header.len() + entry_bytes + 2)
            }
        };
        if !is_success {
            return Err(
                format!("unexpected response: {}", input[..input.len().min(200)].escape_ascii()).into()
            );
        }
        Ok((input.len() >= bytes).then_some(bytes))
    }
}

struct Connection {
    socket: TcpStream,
    /// Has room for a whole batch of responses.
    input: Vec<u8>,
    received: usize,
    parsed: usize,
    pending: usize,
    sent_at: Instant,
}

pub(crate) struct Pipeline {
    protocol: Protocol,
    depth: usize,
    entry_bytes: usize,
    batches: Vec<BytesMut>,
    sent: usize,
    connections: Vec<Connection>,
    epoll: OwnedFd,
}

impl Pipeline {
    /// Opens the load's connections, which read `shards` in batches of `depth`.
    pub(crate) fn open(
        address: &str,
        protocol: Protocol,
        load: Load,
        depth: usize,
        shards: &[String],
    ) -> Result<Pipeline> {
        let mut batches = vec![BytesMut::new(); shards.len().div_ceil(depth)];
        for (n, shard) in shards.iter().cycle().take(batches.len() * depth).enumerate() {
            protocol.encode(1 + n as u64, shard, &mut batches[n / depth])?;
        }
        let (epoll, mut connections) = (epoll::create(epoll::CreateFlags::CLOEXEC)?, Vec::new());
        for index in 0..load.connections as u64 {
            let socket = protocol.connect(address)?;
            epoll::add(&epoll, &socket, epoll::EventData::new_u64(index), epoll::EventFlags::IN)?;
            let (input, sent_at) = (vec![0; depth * (load.entry_bytes + OVERHEAD_BYTES_MAX)], Instant::now());
            connections.push(Connection { socket, input, received: 0, parsed: 0, pending: 0, sent_at });
        }
        Ok(Pipeline { protocol, depth, entry_bytes: load.entry_bytes, batches, sent: 0, connections, epoll })
    }

    fn send(&mut self, index: usize) -> Result {
        let c = &mut self.connections[index];
        (c.received, c.parsed, c.pending, c.sent_at) = (0, 0, self.depth, Instant::now());
        self.sent += 1;
        Ok(c.socket.write_all(&self.batches[self.sent % self.batches.len()])?)
    }

    /// Returns whether the connection's batch is complete.
    fn receive(&mut self, index: usize) -> Result<bool> {
        let c = &mut self.connections[index];
        match c.socket.read(&mut c.input[c.received..])? {
            0 => return Err("the server closed a connection, or sent too much".into()),
            bytes => c.received += bytes,
        }
        while let Some(bytes) =
            self.protocol.response_bytes(&c.input[c.parsed..c.received], self.entry_bytes)?
        {
            c.parsed += bytes;
            c.pending = c.pending.checked_sub(1).ok_or("a response has no request")?;
        }
        Ok(c.pending == 0)
    }

    /// Sends up to `per_s` requests per second for `duration`, on each connection in turn. Returns the actual rate.
    pub(crate) fn run_at(&mut self, per_s: f64, duration: Duration) -> Result<f64> {
        let (began, mut sent, count) = (Instant::now(), 0.0, self.connections.len());
        for index in (0..count).cycle().take_while(|_| began.elapsed() < duration) {
            self.finish(index)?;
            self.send(index)?;
            sent += self.depth as f64;
            std::thread::sleep(Duration::from_secs_f64(sent / per_s).saturating_sub(began.elapsed()));
        }
        (0..count).try_for_each(|index| self.finish(index))?;
        Ok(sent / began.elapsed().as_secs_f64())
    }

    fn finish(&mut self, index: usize) -> Result {
        while self.connections[index].pending > 0 {
            self.receive(index)?;
        }
        Ok(())
    }

    /// Sends batches for `duration`, and waits for the last ones. A read's latency is that of its batch.
    pub(crate) fn run(&mut self, duration: Duration) -> Result<Value> {
        let (mut busy, mut latencies) = (self.connections.len(), times());
        let (mut events, began) = (Vec::with_capacity(busy), Instant::now());
        (0..busy).try_for_each(|index| self.send(index))?;
        while busy > 0 {
            if rustix::io::retry_on_intr(|| {
                epoll::wait(&self.epoll, spare_capacity(&mut events), Some(&TIMEOUT))
            })? == 0
            {
                return Err(format!("no response within {} s", TIMEOUT.tv_sec).into());
            }
            for index in events.drain(..).map(|event| event.data.u64() as usize) {
                if !self.receive(index)? {
                    continue;
                }
                let now = Instant::now();
                latencies
                    .record_n((now - self.connections[index].sent_at).as_nanos() as u64, self.depth as u64)?;
                if now - began < duration { self.send(index)? } else { busy -= 1 }
            }
        }
        let kind = match &self.protocol {
            Protocol::Http(http) if http.call == Call::Append => "writes",
            Protocol::Append(_) | Protocol::RedisXadd(_) => "writes",
            _ => "reads",
        };
        Ok(json!({ kind: summary(&latencies, began.elapsed()), "operations": latencies.len() }))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Buf;
    use headwater_protocol::frame::Outgoing;
    use headwater_protocol::response::Response;

    use super::*;

    fn check(protocol: Protocol, success: &[u8], failures: [&[u8]; 2]) {
        for end in 0..success.len() {
            assert_eq!(protocol.response_bytes(&success[..end], 256).unwrap(), None);
        }
        assert_eq!(protocol.response_bytes(&success.repeat(2), 256).unwrap(), Some(success.len()));
        assert!(failures.iter().all(|failure| protocol.response_bytes(failure, 256).is_err()));
    }

    #[test]
    fn only_a_complete_head_with_an_entry_counts() {
        let Response::Scan { mut entries, reflects, .. } = benches::scanned(1, 256) else { unreachable!() };
        let head = |entry| Response::Head { entry, reflects };
        let [found, missing, other] =
            [head(entries.pop()), head(None), benches::scanned(1, 256)].map(|response| {
                let mut out = Outgoing::default();
                response.encode(1, &mut out);
                out.copy_to_bytes(out.remaining())
            });
        check(Protocol::Head(Consistency::Strong), &found, [&missing, &other]);
    }

    #[test]
    fn only_a_complete_http_success_with_the_value_counts() {
        for (call, body) in [(Call::Head, "abc"), (Call::EtcdRange, "YWJj"), (Call::Append, "\"seqno\":1")] {
            let [found, failed, empty] = [(200, body), (503, body), (200, "{}")].map(|(status, body)| {
                format!("HTTP/1.1 {status} \r\nContent-Length: {}\r\n\r\n{body}", body.len()).into_bytes()
            });
            check(Protocol::http(call, 3), &found, [&failed, &empty]);
        }
    }

    #[test]
    fn only_a_complete_redis_value_counts() {
        check(Protocol::redis(256), format!("$256\r\n{:256}\r\n", "").as_bytes(), [b"$-1\r\n", b"-ERR\r\n"]);
        check(Protocol::RedisXadd(Bytes::new()), b"$15\r\n1700000000000-0\r\n", [b"$-1\r\n", b"-ERR\r\n"]);
    }
}
