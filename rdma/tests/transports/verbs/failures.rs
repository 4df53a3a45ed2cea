//! Links whose access is refused or revoked, or whose network is cut.

use std::process::Stdio;
use std::sync::Barrier;

use headwater_rdma::Post;

use super::*;

/// Links an owner and a peer through a proxy, in which `forge` alters the owner's announcement.
fn forged(table: Export, forge: fn(&mut [u64])) -> (Arc<dyn Link>, Arc<dyn Link>) {
    const WORDS: usize = 34;
    let [near, far] = verbs_addresses();
    let ((owner_end, mut from_owner), (mut to_peer, peer_end)) = (tcp_sockets(), tcp_sockets());
    let listener = Listener::bind((far, 0).into()).unwrap();
    let address = listener.address().unwrap();
    let between = thread::spawn(move || {
        let mut bytes = [0; 8 * WORDS];
        from_owner.read_exact(&mut bytes).unwrap();
        let mut words: Vec<u64> = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        forge(&mut words);
        to_peer.write_all(&words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<u8>>()).unwrap();
        to_peer.read_exact(&mut bytes).unwrap();
        from_owner.write_all(&bytes).unwrap();
        // Both stay open as long as the test runs.
        (from_owner, to_peer)
    });
    let owner = thread::spawn(move || {
        let request = listener.accept().unwrap().unwrap();
        verbs::link_with_lease(Side::Accepting(request), owner_end, vec![table], DEADLINE, Duration::ZERO)
            .unwrap()
    });
    let route = verbs::route_with_tos(address, Some(near), None, DEADLINE).unwrap();
    let peer =
        verbs::link_with_lease(Side::Connecting(route, TOKEN), peer_end, vec![], DEADLINE, Duration::ZERO)
            .unwrap();
    std::mem::forget(between.join().unwrap());
    (owner.join().unwrap(), peer)
}

/// The owner's device reports the violation too, so the owner may disconnect before the peer sees its own error.
fn refused_by_device(why: &CloseReason) {
    assert!(matches!(why, CloseReason::AccessRefused | CloseReason::PeerGone), "{why}");
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn the_device_refuses_what_was_not_exported() {
    // Excludes the doorbell, which the owner rings when the link closes.
    let untouched =
        |export: &Export| export.region.words()[DATA..].iter().all(|word| word.load(Ordering::SeqCst) == 0);
    // A read-only region is announced as writable.
    let table = export(TABLE, 512, Access::Read);
    let (_owner, peer) = forged(table.clone(), |words| words[2] = u64::from(TABLE) | 1 << 32);
    peer.write(TABLE, DATA, &[1; 100]).unwrap();
    wait_for("the refusal", || peer.closed());
    refused_by_device(&close_reason(&*peer));
    assert!(untouched(&table));

    // A write-only region is announced as readable.
    let log = export(LOG, 512, Access::Write);
    let (_owner, peer) = forged(log, |words| words[2] = u64::from(LOG) | 2 << 32);
    assert!(value(peer.read(LOG, DATA)).is_err());
    refused_by_device(&close_reason(&*peer));

    // A region is announced as larger than it is.
    let log = export(LOG, 512, Access::Write);
    let (_owner, peer) = forged(log.clone(), |words| words[3] = 4_096);
    peer.write(LOG, 511, &[1; 100]).unwrap();
    wait_for("the refusal", || peer.closed());
    refused_by_device(&close_reason(&*peer));
    assert!(untouched(&log));
}

/// A failed request is followed by a flush error for each later one, and any thread may poll those.
#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn every_thread_reports_the_first_failure() {
    for _ in 0..20 {
        let table = export(TABLE, 512, Access::Read);
        let (_owner, peer) = forged(table, |words| words[2] = u64::from(TABLE) | 1 << 32);
        let writes = [Post::Write { region: TABLE, at_word: DATA, words: &[1] }; 100];
        let polling = Barrier::new(4);
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    polling.wait();
                    // An empty list of posts only takes completions.
                    wait_for("the refusal", || peer.post(&[]).is_err());
                });
            }
            polling.wait();
            if let Err(error) = peer.post(&writes) {
                assert!(matches!(error, LinkError::Closed { .. }), "{error}");
            }
        });
        refused_by_device(&close_reason(&*peer));
    }
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn after_close_no_byte_lands() {
    for _ in 0..20 {
        let log = export(LOG, 2_048, Access::Write);
        let (owner, writer) = crate::common::verbs(vec![log.clone()], vec![]);
        let started = Arc::new(AtomicU64::new(0));
        let writing = {
            let started = started.clone();
            thread::spawn(move || {
                for n in 1.. {
                    started.store(n, Ordering::SeqCst);
                    if let Err(error) = writer.write(LOG, DATA, &[n; 1_000]) {
                        return (n, error);
                    }
                }
                unreachable!()
            })
        };
        wait_for("writes arrive", || word(&log.region, DATA) > 20);
        owner.close();
        let at_close: Vec<u64> = (DATA..DATA + 1_000).map(|i| word(&log.region, i)).collect();
        let (_, error) = writing.join().unwrap();
        assert!(matches!(error, LinkError::Closed { .. }), "{error}");
        let later: Vec<u64> = (DATA..DATA + 1_000).map(|i| word(&log.region, i)).collect();
        assert_eq!(at_close, later);
    }
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn a_network_that_is_cut_is_noticed_within_a_second() {
    // Several write intervals, because soft-RoCE does not count retries while more requests are being posted.
    for every_ms in [1, 20, 250] {
        let mut times = [(); 3].map(|()| {
            let log = export(LOG, 64, Access::Write);
            let [near, far] = verbs_addresses();
            // The shortest link timeout.
            let (owner, writer) =
                crate::common::verbs_with_lease(near, far, vec![log], vec![], Duration::ZERO);
            let cut = Cut::new(&[(near, far), (far, near)]);
            let start = Instant::now();
            let error = loop {
                match writer.write(LOG, DATA, &[1]) {
                    Ok(()) => thread::park_timeout(Duration::from_millis(every_ms)),
                    Err(error) => break error,
                }
            };
            let took = start.elapsed();
            println!("writing every {every_ms} ms, a network that is cut was noticed after {took:?}");
            assert!(matches!(error, LinkError::Closed { why: CloseReason::NoAnswer }), "{error}");
            drop(cut);
            // The control connection uses loopback, so the owner still sees the disconnection.
            wait_for("the owner's side closes", || owner.closed());
            took
        });
        times.sort();
        assert!(times[1] <= Duration::from_secs(1), "the median of {times:?} is too long");
    }
}

/// Drops all packets in the given directions while it lives, through neighbour entries with a wrong MAC address. Taking
/// the interface down instead would break soft-RoCE's connection manager.
pub(crate) struct Cut {
    /// An `ip` that waits for its commands. Under emulation, starting one can outlast a link's retransmissions.
    restorer: Child,
    restore: String,
}

impl Cut {
    pub(crate) fn new(directions: &[(IpAddr, IpAddr)]) -> Cut {
        let ip = || Command::new("ip").args(["-batch", "-"]).stdin(Stdio::piped()).spawn().unwrap();
        let commands = |change: &str, options: &str| -> String {
            let command = |(from, to): &(IpAddr, IpAddr)| {
                format!("neigh {change} {to} dev {} {options}\n", interface(*from))
            };
            directions.iter().map(command).collect()
        };
        let restorer = ip();
        run(&mut ip(), &commands("replace", "lladdr 02:00:00:00:00:77 nud permanent"));
        Cut { restorer, restore: commands("del", "") }
    }
}

impl Drop for Cut {
    fn drop(&mut self) {
        run(&mut self.restorer, &self.restore);
    }
}

fn run(ip: &mut Child, commands: &str) {
    ip.stdin.take().unwrap().write_all(commands.as_bytes()).unwrap();
    assert!(ip.wait().unwrap().success(), "these tests need to be root");
}

/// The network interface of the device that has this address.
pub(super) fn interface(address: IpAddr) -> String {
    let devices = verbs::devices().unwrap();
    let has = |device: &&verbs::Device| device.ports[0].gids.iter().any(|gid| gid.ip() == Some(address));
    let device = &devices.iter().find(has).unwrap().name;
    let path = format!("/sys/class/infiniband/{device}/ports/1/gid_attrs/ndevs/0");
    std::fs::read_to_string(path).unwrap().trim().into()
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn writers_block_on_a_full_queue_and_lose_nothing() {
    let log = export(LOG, 4_096, Access::Write);
    let (_owner, writer) = crate::common::verbs(vec![log.clone()], vec![]);
    // The NIC acknowledges nothing for a while, so that the queue fills up.
    let [near, far] = verbs_addresses();
    let cut = Cut::new(&[(far, near)]);
    let posted = Arc::new(AtomicU64::new(0));
    let threads: Vec<_> = (0..4u64)
        .map(|t| {
            let (writer, posted) = (writer.clone(), posted.clone());
            thread::spawn(move || {
                for n in 1..=400u64 {
                    let at = DATA + 1_000 * t as usize;
                    writer.write(LOG, at, &vec![n; if n.is_multiple_of(7) { 1_000 } else { 3 }])?;
                    posted.fetch_add(1, Ordering::SeqCst);
                }
                writer.write(LOG, DATA + 1_000 * t as usize, &[t + 1_000])
            })
        })
        .collect();
    // Writes may fill 192 of the send queue's 256 entries. Further ones block.
    wait_for("the queue to fill up", || {
        // Polling would take a CPU from the writers, and prolong the outage.
        thread::park_timeout(Duration::from_millis(5));
        posted.load(Ordering::SeqCst) >= 190 || writer.closed()
    });
    thread::park_timeout(Duration::from_millis(50));
    assert!(posted.load(Ordering::SeqCst) < 256, "the send queue is overrun");
    drop(cut);
    let written: Vec<_> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
    assert!(written.iter().all(Result::is_ok), "{written:?}");
    for t in 0..4u64 {
        let at = DATA + 1_000 * t as usize;
        wait_for("the last write", || word(&log.region, at) == t + 1_000);
        assert_eq!(word(&log.region, at + 1), 400);
        assert_eq!(word(&log.region, at + 999), 399);
    }
}
