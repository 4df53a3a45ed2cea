//! A tcp link whose peer sends arbitrary bytes: its announcement, region accesses and unsolicited responses.

use std::io::Write;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use headwater_rdma::{Access, BELL_WORDS, Export, Region, tcp};
use socket2::SockRef;

const LOG: u32 = 1;
const TABLE: u32 = 2;
const WORDS: usize = 64;

/// Far longer than anything here takes.
const SILENCE_MAX: Duration = Duration::from_secs(60);

struct Here {
    log: Arc<Region>,
    table: Arc<Region>,
    listener: TcpListener,
}

static HERE: LazyLock<Here> = LazyLock::new(|| Here {
    log: Region::create("log", WORDS).expect("there is memory"),
    table: Region::create("table", WORDS).expect("there is memory"),
    listener: TcpListener::bind("127.0.0.1:0").expect("there is a port"),
});

impl Here {
    /// The two ends of a connection; the second is the peer's.
    fn connection(&self) -> std::io::Result<(TcpStream, TcpStream)> {
        let theirs = TcpStream::connect(self.listener.local_addr()?)?;
        // A port is free again at once.
        SockRef::from(&theirs).set_linger(Some(Duration::ZERO))?;
        Ok((self.listener.accept()?.0, theirs))
    }
}

/// What an honest peer announces: a log and a table of 64 words.
fn announcement() -> Vec<u8> {
    let mut words = [0; 18];
    let magic = u64::from_le_bytes(*b"hwrdma\0\x01");
    words[..6].copy_from_slice(&[magic, 2, u64::from(LOG) | 1 << 32, 64, u64::from(TABLE) | 2 << 32, 64]);
    words.iter().flat_map(|word: &u64| word.to_le_bytes()).collect()
}

/// The first byte says how many of the next go where answers come from; with the highest bit set they come in place of the announcement. The
/// rest are frames.
pub(crate) fn run(input: &[u8]) {
    let here = &*HERE;
    let (first, rest) = input.split_first().unwrap_or((&0, &[]));
    let (answers, frames) = rest.split_at(usize::from(first & 127).min(rest.len()));
    let said = if *first > 127 { answers.to_vec() } else { [&announcement(), answers].concat() };
    let (out, mut from_initiator) = here.connection().expect("a connection to this process");
    let (agent, mut to_agent) = here.connection().expect("a connection to this process");
    // It may have hung up already.
    let _ = from_initiator.write_all(&said).and_then(|()| from_initiator.shutdown(Shutdown::Write));
    let _ = to_agent.write_all(frames).and_then(|()| to_agent.shutdown(Shutdown::Write));

    let export = |id, region: &Arc<Region>, access| Export { id, region: region.clone(), access };
    let exports = vec![export(LOG, &here.log, Access::Write), export(TABLE, &here.table, Access::Read)];
    if let Ok(link) = tcp::link(out, agent, exports, SILENCE_MAX) {
        while !link.closed() {
            let seen = here.log.rings();
            if !link.closed() {
                here.log.sleep(seen, SILENCE_MAX);
            }
        }
    }
    let table = &here.table.words()[BELL_WORDS..];
    assert!(
        table.iter().all(|word| word.load(Ordering::Relaxed) == 0),
        "the peer wrote where it may only read"
    );
}
