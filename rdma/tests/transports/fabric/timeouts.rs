//! The timeouts that follow from a lease and a device.

use std::time::Duration;

use headwater_rdma::verbs::Timeouts;

#[test]
fn the_values_in_the_manual() {
    for (lease_ms, ack_delay, expected) in [
        (500, 0, (14, 600)),
        (500, 15, (14, 1073)),
        (500, 16, (14, 2000)),
        (1000, 16, (15, 2147)),
        (60_000, 16, (16, 2147)),
        (250, 16, (14, 1000)),
        (20, 16, (14, 600)),
        // `verbs::link` has no lease.
        (0, 31, (14, 600)),
    ] {
        let timeouts = Timeouts::new(Duration::from_millis(lease_ms), ack_delay);
        assert_eq!(
            (timeouts.ack_exponent, timeouts.link.as_millis()),
            expected,
            "{lease_ms} ms, {ack_delay}"
        );
    }
}

#[test]
fn a_link_outlasts_its_retransmissions_but_not_four_leases() {
    let leases = (20..60_000).step_by(97).map(Duration::from_millis).chain([Duration::MAX]);
    for (lease, ack_delay) in leases.flat_map(|lease| (0..=32).chain([255]).map(move |delay| (lease, delay)))
    {
        let Timeouts { ack_exponent, link, .. } = Timeouts::new(lease, ack_delay);
        let floor = Duration::from_millis(600);
        let stall = Duration::from_nanos(2 * (4096 << ack_exponent));
        assert!(ack_exponent == 14 || stall < lease / 2, "{lease:?}, {ack_delay}");
        assert!((14..=ack_delay.clamp(14, 31)).contains(&ack_exponent), "{lease:?}, {ack_delay}");
        assert!(
            link >= floor.max(Duration::from_nanos(7 * (4096 << ack_exponent))),
            "{lease:?}, {ack_delay}"
        );
        assert!(link <= floor.max(lease.saturating_mul(4)), "{lease:?}, {ack_delay}");
    }
}
