//! Links that share one thread, and never block.

use std::sync::atomic::AtomicU64;

use headwater_rdma::{Post, Source, Transfer, multiplexed_link};
use headwater_timestamp::lease_clock_us;
use tokio::runtime::{Builder, Runtime};

use super::*;

/// The size of the peer's log: more than the sockets buffer, and more frames than one call sends.
const WORDS: usize = 1 << 20;
const FRAME_WORDS: usize = 8192;

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

fn fake_peer(runtime: &Runtime, silence_max: Duration) -> FakePeer {
    let log = Region::create("log", 64).unwrap();
    let table = Region::create("table", 64).unwrap();
    let exports = vec![
        Export { id: LOG, region: log.clone(), access: Access::Write },
        Export { id: TABLE, region: table.clone(), access: Access::Read },
    ];
    let (out, from_initiator) = tcp_sockets();
    let (to_agent, agent) = tcp_sockets();
    // An odd size makes sends end within words.
    socket2::SockRef::from(&out).set_send_buffer_size(100_003).unwrap();
    from_initiator.set_read_timeout(Some(DEADLINE)).unwrap();
    to_agent.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut announced = announcement();
    announced[3] = 8 + WORDS as u64;
    send(&from_initiator, &announced);
    let link = multiplexed_link(runtime.handle(), out.into(), agent.into(), exports, silence_max).unwrap();
    receive(&to_agent, ANNOUNCEMENT_WORDS);
    FakePeer { link, log, table, to_agent, from_initiator }
}

fn assert_serves_reads(peer: &FakePeer) {
    peer.table.words()[9].store(77, Ordering::SeqCst);
    send(&peer.to_agent, &frame(READ, TABLE, 9, &[]));
    assert_eq!(receive(&peer.to_agent, 1), [77]);
}

#[test]
fn what_a_full_socket_rejects_is_sent_later_in_order() {
    let payload = Vec::from_iter((1..=WORDS as u64).map(|i| i.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    let memory = Vec::from_iter(payload.iter().copied().map(AtomicU64::new));
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytemuck::cast_slice(&payload)).unwrap();
    let writes = payload.chunks(FRAME_WORDS).enumerate();
    let mut expected =
        Vec::from_iter(writes.flat_map(|(i, words)| frame(WRITE, LOG, (8 + i * FRAME_WORDS) as u64, words)));
    expected.extend([frame(RING, LOG, 0, &[]), frame(WRITE, LOG, 9, &[5])].concat());

    let runtime = runtime();
    for source in [Source::Memory(&memory), Source::File { file: &file, offset: 0, words: WORDS }] {
        let peer = fake_peer(&runtime, DEADLINE);
        let then = [Post::Ring { region: LOG }];
        peer.link.transfer(Transfer::new(source, LOG, 8), &then, &mut Vec::new()).unwrap();
        peer.link.write(LOG, 9, &[5]).unwrap();
        assert!(!peer.link.flush().unwrap());
        assert_serves_reads(&peer);

        let received = thread::scope(|threads| {
            let reader = threads.spawn(|| receive(&peer.from_initiator, expected.len()));
            loop {
                let seen = peer.log.rings();
                if peer.link.flush().unwrap() {
                    return reader.join().unwrap();
                }
                wait_for("the doorbell announces room", || peer.log.rings() != seen);
            }
        });
        assert!(received == expected);
    }
}

#[test]
fn a_peer_that_takes_no_responses_blocks_no_other() {
    let runtime = runtime();
    let greedy = fake_peer(&runtime, DEADLINE);
    let bystander = fake_peer(&runtime, DEADLINE);
    let reads = frame(READ, TABLE, 9, &[]).repeat(4096);
    let reads: &[u8] = bytemuck::cast_slice(&reads);
    greedy.table.words()[9].store(3, Ordering::SeqCst);
    greedy.to_agent.set_write_timeout(Some(Duration::from_millis(200))).unwrap();
    let mut sent = 0;
    while let Ok(bytes) = (&greedy.to_agent).write(&reads[sent % reads.len()..]) {
        sent += bytes;
    }
    assert_serves_reads(&bystander);
    assert!(receive(&greedy.to_agent, sent / 16).iter().all(|word| *word == 3));
}

#[test]
fn a_peer_that_is_silent_or_accepts_nothing_times_out() {
    let runtime = runtime();
    let silent = fake_peer(&runtime, Duration::from_millis(100));
    wait_for("the link closes", || silent.link.closed());
    assert!(matches!(close_reason(&*silent.link), CloseReason::Silent(_)));

    // Long enough to outlast a scheduling stall of this thread on a busy host.
    let stuck = fake_peer(&runtime, Duration::from_secs(2));
    stuck.link.write(LOG, 8, &vec![1; WORDS]).unwrap();
    wait_for("the link closes", || {
        thread::sleep(Duration::from_millis(20));
        let heartbeat = frame(RING, LOG, 0, &[]);
        let _ = (&stuck.to_agent).write_all(bytemuck::cast_slice(&heartbeat));
        stuck.link.flush().is_err()
    });
    assert!(matches!(close_reason(&*stuck.link), CloseReason::Stuck(_)));
}

#[test]
fn a_link_ends_with_either_connection_a_violation_or_its_runtime() {
    let runtime = runtime();
    let reason = |peer: &FakePeer| {
        wait_for("the owner is notified", || peer.link.closed() && peer.log.rings() > 0);
        close_reason(&*peer.link)
    };
    let [agent, out, invalid, unasked, last] = [(); 5].map(|()| fake_peer(&runtime, DEADLINE));
    agent.to_agent.shutdown(Shutdown::Write).unwrap();
    assert!(matches!(reason(&agent), CloseReason::PeerGone));
    out.from_initiator.shutdown(Shutdown::Write).unwrap();
    assert!(matches!(reason(&out), CloseReason::PeerGone));
    send(&invalid.to_agent, &frame(WRITE, TABLE, 8, &[1]));
    assert!(matches!(reason(&invalid), CloseReason::Violation(Violation::Access(_))));
    send(&unasked.from_initiator, &[1]);
    assert!(matches!(reason(&unasked), CloseReason::Violation(Violation::Unasked)));

    assert!(matches!(value(last.link.read(TABLE, 8)), Err(LinkError::NoSuchRegion { .. })));
    assert_serves_reads(&last);
    drop(runtime);
    assert!(matches!(reason(&last), CloseReason::Here));
}

#[test]
fn a_link_reads_once_its_receiver_is_taken() {
    let runtime = runtime();
    let peer = fake_peer(&runtime, DEADLINE);
    let mut receiver = peer.link.take_receiver().unwrap();
    for word in [41, 42, 43] {
        let read = peer.link.read(TABLE, 9);
        assert_eq!(receive(&peer.from_initiator, 2), frame(READ, TABLE, 9, &[]));
        send(&peer.from_initiator, &[word]);
        let result = runtime.block_on(async {
            tokio::select! {
                error = &mut receiver => Err(error),
                result = read => result,
            }
        });
        assert_eq!(result.unwrap(), word);
        assert_serves_reads(&peer);
    }
}

#[test]
fn e8_responses_wait_for_an_extension_of_the_read_deadline_and_writes_do_not() {
    let runtime = runtime();
    let peer = fake_peer(&runtime, DEADLINE);
    peer.link.allow_reads_until(lease_clock_us());
    peer.table.words()[8].store(5, Ordering::SeqCst);
    peer.table.words()[9].store(6, Ordering::SeqCst);
    for word in [8, 9] {
        send(&peer.to_agent, &[frame(READ, TABLE, word, &[]), frame(WRITE, LOG, 8, &[word])].concat());
        wait_for("the write lands", || peer.log.words()[8].load(Ordering::SeqCst) == word);
    }
    // The first read's batch has ended, so its response would be here.
    peer.to_agent.set_nonblocking(true).unwrap();
    assert_eq!(peer.to_agent.peek(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    peer.to_agent.set_nonblocking(false).unwrap();

    peer.link.allow_reads_until(u64::MAX);
    assert_eq!(receive(&peer.to_agent, 2), [5, 6]);
    peer.link.allow_reads_until(lease_clock_us());
    assert_serves_reads(&peer);
}

#[test]
fn a_peer_with_too_many_reads_after_the_deadline_loses_its_link() {
    let runtime = runtime();
    let peer = fake_peer(&runtime, DEADLINE);
    peer.link.allow_reads_until(lease_clock_us());
    send(&peer.to_agent, &[frame(READ, TABLE, 9, &[]).repeat(4096), frame(WRITE, LOG, 8, &[1])].concat());
    wait_for("the write lands", || peer.log.words()[8].load(Ordering::SeqCst) == 1);
    assert!(!peer.link.closed());
    send(&peer.to_agent, &frame(READ, TABLE, 9, &[]));
    wait_for("the link closes", || peer.link.closed());
    assert!(close_reason(&*peer.link).to_string().contains("4096"));
}
