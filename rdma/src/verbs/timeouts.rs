//! How long a link waits for an acknowledgement from the peer's device. No clock, no I/O.
//!
//! Both values are local to one side of a link, so the peer may use others.

use std::time::Duration;

/// Retransmissions of a request. Not 7, the maximum, which soft-RoCE in Linux 6.1 treats as unlimited.
pub(super) const RETRIES: u8 = 6;

/// 67 ms. A lower ACK timeout would take scheduling delays of a software device for packet loss.
const ACK_EXPONENT_MIN: u8 = 14;
/// The queue pair's timeout attribute has five bits.
const ACK_EXPONENT_MAX: u8 = 31;

/// The shortest link timeout, whatever the lease. It allows for all retransmissions at [`ACK_EXPONENT_MIN`].
const LINK_MIN: Duration = Duration::from_millis(600);

/// The longest link timeout, in leases. Nodes post at least every half lease, so detecting a failure takes up to 1.5
/// leases more: half a lease until a request is posted, and half for each of the two checks of its age. The total stays
/// below the six leases of silence after which an RO gives up on any transport.
const LINK_LEASES_MAX: u32 = 4;

/// The timeouts of one side of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timeouts {
    /// The device retransmits after 4.096 µs · 2^this.
    pub ack_exponent: u8,
    /// The link closes if a request stays unacknowledged for this long.
    pub link: Duration,
}

impl Timeouts {
    /// The timeouts for a cluster's `lease`, on a device whose `local_ca_ack_delay` is `ack_delay`.
    ///
    /// The link timeout is 8 times the device's ACK delay, but at most 4 leases, and never less than 600 ms.
    ///
    /// A lost packet that no other follows stalls the link for the ACK timeout, which ConnectX firmware doubles. The
    /// ACK timeout is therefore the device's delay, lowered until that stall is at most a third of the lease, but at
    /// least 67 ms. A replica's epoch lease outlasts a stall of half a lease.
    pub fn new(lease: Duration, ack_delay: u8) -> Timeouts {
        Timeouts::with_stall(lease, ack_delay, 2)
    }

    /// Like [`Timeouts::new`], for a device that retransmits on time.
    pub fn for_soft_roce(lease: Duration, ack_delay: u8) -> Timeouts {
        Timeouts::with_stall(lease, ack_delay, 1)
    }

    fn with_stall(lease: Duration, ack_delay: u8, ack_timeouts: u32) -> Timeouts {
        let limit = lease.saturating_mul(LINK_LEASES_MAX).max(LINK_MIN);
        let attempts = u32::from(RETRIES) + 1;
        let device = ack_delay.clamp(ACK_EXPONENT_MIN, ACK_EXPONENT_MAX);
        let fits = |exponent: &u8| ack_timeout(*exponent) * ack_timeouts <= lease / 3;
        let ack_exponent = (ACK_EXPONENT_MIN..=device).rfind(fits).unwrap_or(ACK_EXPONENT_MIN);
        // A device may raise the ACK timeout to its own delay, so the link timeout is based on that. Allowing for one
        // extra attempt lets the device report a failure before the link times out.
        let link = (ack_timeout(device) * (attempts + 1)).clamp(LINK_MIN, limit);
        Timeouts { ack_exponent, link }
    }
}

fn ack_timeout(exponent: u8) -> Duration {
    Duration::from_nanos(4096 << exponent)
}
