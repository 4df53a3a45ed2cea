//! Resource leaks and idle CPU time of links. The counts are process-wide, so only one test may run at a time.

#![allow(clippy::unwrap_used)]

mod common;

use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use common::{Connect, DEADLINE, wait_for};
use headwater_rdma::{Access, Export, Region, shm, tcp};
use rustix::time::{ClockId, clock_gettime};

fn descriptors() -> usize {
    std::fs::read_dir("/proc/self/fd").unwrap().count()
}

fn threads() -> usize {
    std::fs::read_dir("/proc/self/task").unwrap().count()
}

fn mappings() -> usize {
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
    maps.lines().filter(|line| line.contains("memfd:leak")).count()
}

fn exports() -> Vec<Export> {
    let region = || Region::create("leak", 64).unwrap();
    vec![
        Export { id: 1, region: region(), access: Access::Write },
        Export { id: 2, region: region(), access: Access::Read },
    ]
}

/// Fails if repeating `body` leaks descriptors, threads or mappings.
fn assert_no_leak(what: &str, times: usize, body: impl Fn()) {
    body();
    let before = (descriptors(), threads(), mappings());
    (0..times).for_each(|_| body());
    // A joined thread can stay in `/proc` briefly, in either count.
    wait_for(what, || descriptors() <= before.0 && threads() <= before.1 && mappings() <= before.2);
}

/// This process's CPU time in microseconds.
fn cpu_time_us() -> i64 {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    used.tv_sec * 1_000_000 + used.tv_nsec / 1_000
}

/// Sleeps on a doorbell for five periods of `idle`, and fails if the process uses 30 ms of CPU time in the median one.
///
/// A spinning thread shows in every period. A single one can also include a stall of a virtual machine's host, which
/// the guest charges to the running thread.
fn assert_idle(idle: Duration) {
    let region = Region::create("idle", 64).unwrap();
    let mut used = [(); 5].map(|()| {
        let (start, before) = (Instant::now(), cpu_time_us());
        while start.elapsed() < idle {
            region.sleep(region.rings(), idle.saturating_sub(start.elapsed()));
        }
        cpu_time_us() - before
    });
    used.sort_unstable();
    assert!(used[2] < 30_000, "idle links used {used:?} µs of CPU time in periods of {idle:?}");
}

fn connect_and_drop(connect: Connect) {
    let (left, right) = connect(exports(), exports());
    left.write(1, 8, &[1]).unwrap();
    drop(left.read(2, 8));
    drop(left);
    wait_for("the peer's side closes", || right.closed());
}

/// The kernel's counts of RDMA objects per device.
#[cfg(feature = "verbs")]
fn rdma_objects() -> String {
    let shown = std::process::Command::new("rdma").args(["resource", "show"]).output().unwrap();
    assert!(shown.status.success(), "iproute2's `rdma` is needed");
    String::from_utf8(shown.stdout).unwrap()
}

#[cfg(feature = "verbs")]
mod verbs {
    use super::*;
    use headwater_rdma::LinkError;
    use headwater_rdma::verbs::{self, Listener, Side, TOKEN_BYTES};

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn a_link_past_its_read_deadline_costs_nothing_when_idle() {
        let [near, far] = common::verbs_addresses();
        let links = common::verbs_with_lease(near, far, exports(), exports(), Duration::ZERO);
        links.1.allow_reads_until(headwater_timestamp::lease_clock_us());
        assert_idle(Duration::from_millis(300));
    }

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn links_leave_nothing_behind_and_cost_nothing_when_idle() {
        // librdmacm keeps the devices open after their first use.
        connect_and_drop(common::verbs);
        let before = super::rdma_objects();
        assert_no_leak("after links over verbs", 1_000, || connect_and_drop(common::verbs));
        assert_no_leak("after links with abandoned reads", 100, || {
            let (left, right) = common::verbs(exports(), exports());
            let reads: Vec<_> = (0..100).map(|_| left.read(2, 8)).collect();
            drop(left);
            drop(reads);
            drop(right);
        });
        assert_no_leak("after rejected requests", 100, || {
            let [near, far] = common::verbs_addresses();
            let listener = Listener::bind((far, 0).into()).unwrap();
            let route =
                verbs::route_with_tos(listener.address().unwrap(), Some(near), None, DEADLINE).unwrap();
            let (stream, _far) = common::tcp_sockets();
            let connecting = std::thread::spawn(move || {
                verbs::link_with_lease(
                    Side::Connecting(route, [1; TOKEN_BYTES]),
                    stream,
                    exports(),
                    DEADLINE,
                    Duration::ZERO,
                )
                .map(drop)
            });
            drop(listener.accept().unwrap());
            assert!(matches!(connecting.join().unwrap(), Err(LinkError::Io { .. })));
        });
        let start = Instant::now();
        while super::rdma_objects() != before {
            assert!(start.elapsed() < DEADLINE, "RDMA objects: {}, before: {before}", super::rdma_objects());
            std::thread::yield_now();
        }

        let _links = common::verbs(exports(), exports());
        assert_idle(Duration::from_millis(500));
    }
}

#[test]
fn links_leave_nothing_behind_and_cost_nothing_when_idle() {
    assert_no_leak("after links over tcp", 1_000, || connect_and_drop(common::tcp));
    assert_no_leak("after links over shm", 1_000, || connect_and_drop(common::shm));
    assert_no_leak("after shm with a peer that disconnects", 100, || {
        let (near, far) = UnixStream::pair().unwrap();
        drop(far);
        assert!(shm::link(near, exports(), DEADLINE).is_err());
    });
    assert_no_leak("after shm that the peer refuses", 100, || {
        let (near, far) = UnixStream::pair().unwrap();
        let mut unwritable = exports();
        let other = std::thread::spawn(move || shm::link(far, vec![], DEADLINE).map(drop));
        // The read-only export seals the region, so the peer cannot map the writable export of it.
        unwritable[0].region = unwritable[1].region.clone();
        assert!(shm::link(near, unwritable, DEADLINE).is_err());
        assert!(other.join().unwrap().is_err());
    });
    assert_no_leak("after tcp with a peer that disconnects", 100, || {
        let ((out, far), (far_out, agent)) = (common::tcp_sockets(), common::tcp_sockets());
        drop((far, far_out));
        assert!(tcp::link(out, agent, exports(), DEADLINE).is_err());
    });

    let _links = [common::tcp(exports(), exports()), common::shm(exports(), exports())];
    assert_idle(Duration::from_millis(300));
}
