//! The tcp transport against faulty peers, which the tests play on raw sockets.

mod bulk;
mod multiplexed;

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{DEADLINE, close_reason, tcp_sockets, tcp_with_timeout, value, wait_for};
use headwater_rdma::{Access, CloseReason, Export, Link, LinkError, Region, Violation, tcp};

const LOG: u32 = 1;
const TABLE: u32 = 2;

/// "hwrdma", version 1.
const MAGIC: u64 = 0x0100_616d_6472_7768;
const ANNOUNCEMENT_WORDS: usize = 18;

const WRITE: u64 = 1;
const RING: u64 = 2;
const READ: u64 = 3;

/// A valid announcement of a log and a table, of 64 words each.
fn announcement() -> [u64; ANNOUNCEMENT_WORDS] {
    let mut words = [0; ANNOUNCEMENT_WORDS];
    words[..6].copy_from_slice(&[MAGIC, 2, u64::from(LOG) | 1 << 32, 64, u64::from(TABLE) | 2 << 32, 64]);
    words
}

fn frame(operation: u64, region: u32, at: u64, payload: &[u64]) -> Vec<u64> {
    let header = [operation | (payload.len() as u64) << 8 | u64::from(region) << 32, at];
    [&header, payload].concat()
}

fn send(mut socket: &TcpStream, words: &[u64]) {
    socket.write_all(&words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<u8>>()).unwrap();
}

fn receive(mut socket: &TcpStream, words: usize) -> Vec<u64> {
    let mut bytes = vec![0; 8 * words];
    socket.read_exact(&mut bytes).unwrap();
    bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect()
}

/// A link, and the peer's ends of its two connections.
struct FakePeer {
    link: Arc<dyn Link>,
    log: Arc<Region>,
    table: Arc<Region>,
    /// Carries the test's frames and the link's responses.
    to_agent: TcpStream,
    /// Carries the link's frames and the test's responses.
    from_initiator: TcpStream,
}

fn fake_peer(silence_max: Duration) -> FakePeer {
    let (log, table) = (Region::create("log", 64).unwrap(), Region::create("table", 64).unwrap());
    let exports = vec![
        Export { id: LOG, region: log.clone(), access: Access::Write },
        Export { id: TABLE, region: table.clone(), access: Access::Read },
    ];
    let (out, from_initiator) = tcp_sockets();
    let (to_agent, agent) = tcp_sockets();
    send(&from_initiator, &announcement());
    let link = tcp::link(out, agent, exports, silence_max).unwrap();
    assert_eq!(receive(&to_agent, ANNOUNCEMENT_WORDS), announcement());
    FakePeer { link, log, table, to_agent, from_initiator }
}

#[test]
fn frames_are_as_documented() {
    let peer = fake_peer(DEADLINE);
    peer.table.words()[9].store(77, Ordering::SeqCst);
    send(&peer.to_agent, &frame(WRITE, LOG, 10, &[5, 6]));
    send(&peer.to_agent, &frame(RING, LOG, 0, &[]));
    send(&peer.to_agent, &frame(READ, TABLE, 9, &[]));
    assert_eq!(receive(&peer.to_agent, 1), [77]);
    assert_eq!(peer.log.words()[10].load(Ordering::SeqCst), 5);
    assert_eq!(peer.log.words()[11].load(Ordering::SeqCst), 6);
    assert_eq!(peer.log.rings(), 1);

    peer.link.write(LOG, 10, &[5, 6]).unwrap();
    peer.link.ring(LOG).unwrap();
    let read = peer.link.read(TABLE, 9);
    let expected =
        [frame(WRITE, LOG, 10, &[5, 6]), frame(RING, LOG, 0, &[]), frame(READ, TABLE, 9, &[])].concat();
    assert_eq!(receive(&peer.from_initiator, expected.len()), expected);
    send(&peer.from_initiator, &[78]);
    assert_eq!(value(read).unwrap(), 78);
}

#[test]
fn frames_may_arrive_in_pieces() {
    let peer = fake_peer(DEADLINE);
    let frames = [frame(WRITE, LOG, 10, &[5, 6]), frame(READ, TABLE, 9, &[])].concat();
    for byte in frames.iter().flat_map(|word| word.to_le_bytes()) {
        (&peer.to_agent).write_all(&[byte]).unwrap();
    }
    assert_eq!(receive(&peer.to_agent, 1), [0]);
    assert_eq!(peer.log.words()[11].load(Ordering::SeqCst), 6);
}

#[test]
fn partial_frames_and_responses_are_buffered() {
    let peer = fake_peer(DEADLINE);
    let to_bytes = |words: &[u64]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<u8>>();
    peer.table.words()[9].store(77, Ordering::SeqCst);
    let frames = to_bytes(&[frame(READ, TABLE, 8, &[]), frame(READ, TABLE, 9, &[])].concat());
    let (now, later) = frames.split_at(16 + 13);
    (&peer.to_agent).write_all(now).unwrap();
    assert_eq!(receive(&peer.to_agent, 1), [0]);
    (&peer.to_agent).write_all(later).unwrap();
    assert_eq!(receive(&peer.to_agent, 1), [77]);

    let reads = (peer.link.read(TABLE, 8), peer.link.read(TABLE, 9));
    let responses = to_bytes(&[1, 0x0203_0405_0607_0809]);
    let (now, later) = responses.split_at(8 + 5);
    (&peer.from_initiator).write_all(now).unwrap();
    assert_eq!(value(reads.0).unwrap(), 1);
    (&peer.from_initiator).write_all(later).unwrap();
    assert_eq!(value(reads.1).unwrap(), 0x0203_0405_0607_0809);
}

#[test]
fn the_agent_rejects_invalid_frames() {
    let too_large = vec![1; 8193];
    let bad: &[(&str, Vec<u64>)] = &[
        ("past the end", frame(WRITE, LOG, 64, &[1])),
        ("across the end", frame(WRITE, LOG, 63, &[1, 1])),
        ("so far that it wraps", frame(WRITE, LOG, u64::MAX, &[1, 1])),
        ("into the doorbell", frame(WRITE, LOG, 7, &[1, 1])),
        ("into a read-only region", frame(WRITE, TABLE, 8, &[1])),
        ("into an unknown region", frame(WRITE, 3, 8, &[1])),
        ("larger than any frame", frame(WRITE, LOG, 8, &too_large)),
        ("a doorbell of a read-only region", frame(RING, TABLE, 0, &[])),
        ("a doorbell of an unknown region", frame(RING, 3, 0, &[])),
        ("a read of a write-only region", frame(READ, LOG, 8, &[])),
        ("a read past the end", frame(READ, TABLE, 64, &[])),
        ("a read with a payload", frame(READ, TABLE, 8, &[1])),
        ("no operation", frame(0, LOG, 8, &[1])),
        ("an unknown operation", frame(4, LOG, 8, &[1])),
    ];
    let bystander = fake_peer(DEADLINE);
    for (what, frame) in bad {
        let peer = fake_peer(DEADLINE);
        send(&peer.to_agent, frame);
        wait_for(what, || peer.link.closed());
        assert!(
            matches!(close_reason(&*peer.link), CloseReason::Violation(_)),
            "{what}: {}",
            close_reason(&*peer.link)
        );
        wait_for("the owner is notified", || peer.log.rings() == 1 && peer.table.rings() == 1);
        for region in [&peer.log, &peer.table] {
            assert!(region.words()[1..].iter().all(|word| word.load(Ordering::SeqCst) == 0), "{what}");
        }
    }
    send(&bystander.to_agent, &frame(READ, TABLE, 8, &[]));
    assert_eq!(receive(&bystander.to_agent, 1), [0]);
    assert!(!bystander.link.closed());
}

#[test]
fn other_protocols_are_rejected() {
    let peer = fake_peer(DEADLINE);
    (&peer.to_agent).write_all(b"GET / HTTP/1.1\r\nHost: headwater\r\n\r\n").unwrap();
    wait_for("the link closes", || peer.link.closed());
    assert!(matches!(close_reason(&*peer.link), CloseReason::Violation(Violation::Operation(b'G'))));

    for (found, preamble) in [("another magic", "GET / HTTP/1.1\r\n"), ("nothing", "")] {
        let (out, mut far) = tcp_sockets();
        let (_to_agent, agent) = tcp_sockets();
        far.write_all(preamble.as_bytes()).unwrap();
        far.write_all(&vec![b'\n'; 8 * ANNOUNCEMENT_WORDS * usize::from(!preamble.is_empty())]).unwrap();
        far.shutdown(Shutdown::Write).unwrap();
        let error = tcp::link(out, agent, vec![], DEADLINE).err().unwrap();
        let expected = if preamble.is_empty() { ErrorKind::UnexpectedEof } else { ErrorKind::InvalidData };
        assert_eq!(error.kind(), expected, "{found}: {error}");
    }
}

#[test]
fn invalid_announcements_are_rejected() {
    let words = |change: &dyn Fn(&mut [u64])| {
        let mut words = announcement();
        change(&mut words);
        words
    };
    for (what, announced) in [
        ("too many regions", words(&|w| w[1] = 9)),
        ("no access", words(&|w| w[2] = u64::from(LOG))),
        ("unknown access", words(&|w| w[2] = u64::from(LOG) | 3 << 32)),
        ("a duplicate id", words(&|w| w[4] = w[2])),
        ("smaller than a doorbell", words(&|w| w[3] = 7)),
        ("too large", words(&|w| w[3] = u64::MAX / 8)),
        ("another version", words(&|w| w[0] += 1 << 56)),
    ] {
        let (out, far) = tcp_sockets();
        let (_to_agent, agent) = tcp_sockets();
        send(&far, &announced);
        let error = tcp::link(out, agent, vec![], DEADLINE).err().unwrap();
        assert_eq!(error.kind(), ErrorKind::InvalidData, "{what}: {error}");
    }
}

#[test]
fn a_batch_waits_for_the_rest_of_a_split_response() {
    let peer = fake_peer(DEADLINE);
    let (first, batch) = (peer.link.read(TABLE, 8), peer.link.read_many(TABLE, &[9, 10]));
    assert_eq!(receive(&peer.from_initiator, 6), [8, 9, 10].map(|at| frame(READ, TABLE, at, &[])).concat());
    let response = [1u64, 2, 3].map(u64::to_le_bytes).concat();
    (&peer.from_initiator).write_all(&response[..19]).unwrap();
    assert_eq!(value(first).unwrap(), 1);
    (&peer.from_initiator).write_all(&response[19..]).unwrap();
    assert_eq!(value(batch).unwrap(), [2, 3]);
}

#[test]
fn an_unsolicited_response_closes_the_link() {
    let peer = fake_peer(DEADLINE);
    send(&peer.from_initiator, &[1]);
    wait_for("the link closes", || peer.link.closed());
    assert!(matches!(close_reason(&*peer.link), CloseReason::Violation(Violation::Unasked)));
}

#[test]
fn a_truncated_frame_writes_nothing() {
    let peer = fake_peer(DEADLINE);
    let frame = frame(WRITE, LOG, 10, &[5, 6]);
    send(&peer.to_agent, &frame[..3]);
    peer.to_agent.shutdown(Shutdown::Write).unwrap();
    wait_for("the link closes", || peer.link.closed());
    assert!(matches!(close_reason(&*peer.link), CloseReason::PeerGone));
    assert_eq!(peer.log.words()[10].load(Ordering::SeqCst), 0);
}

/// Writes until the link fails, into a peer that reads nothing.
fn write_until_refused(link: Arc<dyn Link>) -> thread::JoinHandle<LinkError> {
    thread::spawn(move || {
        loop {
            if let Err(e) = link.write(LOG, 8, &[1; 56]) {
                return e;
            }
        }
    })
}

#[test]
fn close_frees_a_writer_that_waits_for_the_peer() {
    let peer = fake_peer(DEADLINE);
    let writers = [write_until_refused(peer.link.clone()), write_until_refused(peer.link.clone())];
    // The connection is full once the peer's receive queue stops growing.
    let mut unread = 0;
    let unsent = || rustix::io::ioctl_fionread(&peer.from_initiator).unwrap();
    wait_for("the connection is full", || {
        thread::park_timeout(Duration::from_millis(50));
        let before = std::mem::replace(&mut unread, unsent());
        before > 0 && before == unread
    });
    let start = Instant::now();
    peer.link.close();
    for writer in writers {
        assert!(matches!(writer.join().unwrap(), LinkError::Closed { why: CloseReason::Here }));
    }
    assert!(start.elapsed() < DEADLINE / 2, "close did not free the writers, their deadline did");
}

#[test]
fn a_peer_that_does_not_read_times_out() {
    let ((out, from_initiator), (_to_agent, agent)) = (tcp_sockets(), tcp_sockets());
    send(&from_initiator, &announcement());
    let link = tcp::link(out.try_clone().unwrap(), agent, vec![], DEADLINE).unwrap();
    // Shorten only the write timeout, so that the peer's silence cannot close the link first.
    assert_eq!(out.write_timeout().unwrap(), Some(DEADLINE));
    out.set_write_timeout(Some(Duration::from_millis(200))).unwrap();
    let error = write_until_refused(link).join().unwrap();
    assert!(matches!(error, LinkError::Closed { why: CloseReason::Stuck(DEADLINE) }), "{error}");
}

#[test]
fn a_silent_peer_times_out() {
    let start = Instant::now();
    let peer = fake_peer(Duration::from_millis(100));
    wait_for("the link closes", || peer.link.closed());
    assert!(start.elapsed() >= Duration::from_millis(90));
    assert!(matches!(close_reason(&*peer.link), CloseReason::Silent(_)));
    wait_for("the owner is notified", || peer.log.rings() == 1);
}

#[test]
fn regular_doorbells_keep_a_link_open() {
    let export = || Export { id: LOG, region: Region::create("log", 64).unwrap(), access: Access::Write };
    // Long enough to outlast a scheduling stall of this thread on a busy host.
    let silence_max = Duration::from_secs(2);
    let (left, right) = tcp_with_timeout(vec![export()], vec![export()], silence_max);
    let start = Instant::now();
    while start.elapsed() < silence_max * 2 {
        left.ring(LOG).unwrap();
        right.ring(LOG).unwrap();
        thread::park_timeout(silence_max / 8);
    }
    assert!(!left.closed() && !right.closed());
}

#[test]
fn reads_in_flight_are_bounded_and_fail_with_the_link() {
    let peer = fake_peer(DEADLINE);
    let reads: Vec<_> = (0..4096).map(|_| peer.link.read(TABLE, 8)).collect();
    assert!(matches!(value(peer.link.read(TABLE, 8)), Err(LinkError::TooManyReads(4096))));
    assert!(!peer.link.closed());
    peer.link.close();
    for read in reads {
        assert!(matches!(value(read), Err(LinkError::Closed { why: CloseReason::Here })));
    }

    let peer = fake_peer(DEADLINE);
    let read = peer.link.read(TABLE, 8);
    peer.to_agent.shutdown(Shutdown::Write).unwrap();
    let error = value(read).unwrap_err();
    assert!(matches!(error, LinkError::Closed { why: CloseReason::PeerGone }), "{error}");
}

#[test]
fn no_write_lands_after_the_last_handle_is_dropped() {
    for _ in 0..20 {
        let peer = fake_peer(DEADLINE);
        let to_agent = peer.to_agent.try_clone().unwrap();
        let writing = thread::spawn(move || {
            for n in 1.. {
                let bytes: Vec<u8> =
                    frame(WRITE, LOG, 8, &[n]).iter().flat_map(|word| word.to_le_bytes()).collect();
                if (&to_agent).write_all(&bytes).is_err() {
                    return;
                }
            }
        });
        wait_for("writes arrive", || peer.log.words()[8].load(Ordering::SeqCst) > 100);
        drop(peer.link);
        let last = peer.log.words()[8].load(Ordering::SeqCst);
        writing.join().unwrap();
        assert_eq!(peer.log.words()[8].load(Ordering::SeqCst), last);
    }
}
