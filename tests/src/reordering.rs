//! A proxy for tcp links that places one-sided writes out of order, like a fabric with adaptive routing.
//!
//! It splits writes, shuffles the pieces that arrive close together, and forwards their doorbells last. An older value
//! of a word can thus replace a newer one. `headwater_rdma` specifies the frames.

use std::io;
use std::time::Duration;

use headwater_protocol::regions::{log, region};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, watch};

use crate::kit::Relay;

const WRITE: u64 = 1;
/// The size of the pieces of a write to the ring buffer. Control words travel singly.
const PACKET_WORDS: usize = 32;
const WINDOW: Duration = Duration::from_millis(1);

/// A running proxy. Dropping it closes its connections.
pub struct ReorderingLink {
    relay: Relay,
    delayed: watch::Sender<Vec<usize>>,
}

struct Frame {
    operation: u64,
    region: u64,
    word: usize,
    payload: Vec<u8>,
}

impl ReorderingLink {
    /// Listens on a free loopback port, for ROs that reach the RW at `rw` without TLS or a login.
    pub async fn start(rw: &str) -> ReorderingLink {
        let (delayed, rules) = watch::channel(Vec::new());
        let relay = Relay::start(rw, move |ro, rw| {
            let (from_ro, to_ro) = ro.into_split();
            let (from_rw, to_rw) = rw.into_split();
            let upstream = forward(from_ro, to_rw, rules.clone());
            let downstream = forward(from_rw, to_ro, rules.clone());
            // Each direction ends by itself, as on a real link.
            async { tokio::join!(upstream, downstream).0 }
        });
        ReorderingLink { relay: relay.await, delayed }
    }

    /// Where it listens.
    pub fn address(&self) -> &str {
        self.relay.address()
    }

    /// Lets everything else overtake the writes to these words of the log region, until the next call.
    pub fn delay(&self, words: &[usize]) {
        self.delayed.send_replace(words.into());
    }
}

async fn forward(
    from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delayed: watch::Receiver<Vec<usize>>,
) -> io::Result<()> {
    let mut from = BufReader::new(from);
    // The preamble, then the handshake: JSON objects, each after its 32-bit length.
    let mut left = 16;
    let first = loop {
        tokio::io::copy(&mut (&mut from).take(left), &mut to).await?;
        let word = from.read_u64_le().await?;
        left = match word.to_le_bytes() {
            [_, _, _, _, b'{', ..] => u64::from(word as u32) - 4,
            // The announcement, which only the results of reads follow.
            [b'h', b'w', ..] => u64::MAX,
            _ => break word,
        };
        to.write_u64_le(word).await?;
    };
    let (frames, received) = mpsc::channel(1024);
    tokio::join!(split(first, from, frames), shuffle(received, to, delayed)).1
}

async fn split(
    mut head: u64,
    mut from: BufReader<OwnedReadHalf>,
    frames: mpsc::Sender<Frame>,
) -> io::Result<()> {
    loop {
        let mut word = from.read_u64_le().await? as usize;
        let end = word + (head as u32 >> 8) as usize;
        loop {
            let words = (end - word).min(if word < log::RING { 1 } else { PACKET_WORDS });
            let mut payload = vec![0; words * 8];
            from.read_exact(&mut payload).await?;
            let frame = Frame { operation: head & 0xff, region: head >> 32, word, payload };
            frames.send(frame).await.map_err(io::Error::other)?;
            word += words;
            if word == end {
                break;
            }
        }
        head = from.read_u64_le().await?;
    }
}

async fn shuffle(
    mut frames: mpsc::Receiver<Frame>,
    mut to: OwnedWriteHalf,
    delayed: watch::Receiver<Vec<usize>>,
) -> io::Result<()> {
    let (mut pending, mut random) = (Vec::new(), fastrand::Rng::with_seed(1));
    while frames.recv_many(&mut pending, usize::MAX).await > 0 {
        // The sort is stable, so doorbells and reads keep their order.
        pending.sort_by_cached_key(|frame| if frame.operation == WRITE { random.u64(..) } else { u64::MAX });
        let is_due = |frame: &mut Frame| {
            frame.region != u64::from(region::LOG) || !delayed.borrow().contains(&frame.word)
        };
        for Frame { operation, region, word, payload } in Vec::from_iter(pending.extract_if(.., is_due)) {
            let head = [operation | (payload.len() as u64 / 8) << 8 | region << 32, word as u64];
            to.write_all(&[head.map(u64::to_le_bytes).as_flattened(), &payload].concat()).await?;
        }
        tokio::time::sleep(WINDOW).await;
    }
    Ok(())
}
