//! The clocks on one link: the RW's heartbeats, and the echoes of the replica's clock that renew its epoch lease (E3, E7, E8).

use std::time::{Duration, Instant};

use headwater_node::lease_clock_us;
use headwater_protocol::Lsn;
use headwater_protocol::regions::progress;

use super::Shipper;
use crate::lease::renewal::Renewal;

/// The shortest pause between two checks whether a quorum allows a replica's first lease.
const FIRST_LEASE_POLL_MIN: Duration = Duration::from_millis(1);

/// A write of a new value of the RW's clock.
#[derive(Clone, Copy)]
struct Heartbeat {
    /// The value of the lease clock that it carried.
    clock_us: u64,
    /// No later than its post.
    began: Instant,
}

impl Heartbeat {
    /// Whether a first lease or a request waits for a later heartbeat on this link.
    fn precedes_request(self, shipper: &Shipper) -> bool {
        shipper.replica.keeps_log && self.clock_us <= shipper.replicas.schedule.heartbeat_wanted_us()
    }
}

/// The RW's clock, and the reasons for which a shipment has read it.
#[derive(Clone, Copy)]
pub(super) struct Reading {
    now_us: u64,
    is_heartbeat_due: bool,
    /// Whether the replica has echoed a heartbeat since the last shipment.
    has_new_echo: bool,
}

/// The clock words of one shipment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ClockWords {
    /// The echo of the replica's clock, or 0.
    pub(super) echo_us: u64,
    /// The RW's clock, as of this heartbeat or the last one.
    pub(super) clock_us: u64,
    is_heartbeat: bool,
}

/// What the two ends of a link have told each other of their clocks.
#[derive(Default)]
pub(super) struct Clocks {
    /// The replica's clock, as last read; 0 before its first report.
    replica_us: u64,
    /// The replica's echo of the RW's clock, as of the last shipment.
    received_echo_us: u64,
    /// The highest echo of the replica's clock.
    sent_echo_us: u64,
    last_heartbeat: Option<Heartbeat>,
    /// A heartbeat that a voter has yet to echo.
    unechoed: Option<Heartbeat>,
    renewal: Renewal,
}

impl Clocks {
    /// Whether the replica has reported its clock on this link.
    pub(super) fn has_report(&self) -> bool {
        self.replica_us != 0
    }

    /// Reads the replica's clock and its echo, which confirms the RW.
    pub(super) fn receive(&mut self, shipper: &Shipper) {
        let replica = &shipper.replica;
        let clock_us = replica.word(progress::CLOCK);
        if std::mem::replace(&mut self.replica_us, clock_us) != clock_us {
            *replica.last_seen.lock() = Instant::now();
        }
        let is_echoed = |beat: &mut Heartbeat| replica.word(progress::CLOCK_ECHO) >= beat.clock_us;
        if let Some(beat) = self.unechoed.take_if(is_echoed) {
            shipper.authority.confirmations().record(replica, beat.began);
        }
    }

    /// Reads the RW's clock, unless the next shipment cannot have clock words. A heartbeat is due after `interval`.
    pub(super) fn read(
        &mut self,
        shipper: &Shipper,
        interval: Duration,
        is_closing: bool,
    ) -> Option<Reading> {
        let is_due = |beat: Heartbeat| beat.began.elapsed() >= interval || beat.precedes_request(shipper);
        let is_heartbeat_due = self.last_heartbeat.is_none_or(is_due);
        let echo_us = shipper.replica.word(progress::CLOCK_ECHO);
        let has_new_echo = std::mem::replace(&mut self.received_echo_us, echo_us) != echo_us;
        let is_needed = is_heartbeat_due || is_closing || has_new_echo || self.sent_echo_us == 0;
        is_needed.then(|| Reading { now_us: lease_clock_us(), is_heartbeat_due, has_new_echo })
    }

    /// The clock words of a shipment with the commit LSN `committed`, if it needs any. With `is_urgent`, it does.
    pub(super) fn words(
        &mut self,
        shipper: &Shipper,
        reading: Reading,
        committed: Lsn,
        is_urgent: bool,
    ) -> Option<ClockWords> {
        let was_waiting = self.renewal.unconfirmed_since_us().is_some();
        let grant =
            shipper.authority.may_renew(&mut self.renewal, self.replica_us, reading.now_us, committed);
        // E8. The replica's clock can stop, so the link also ends the lease by the RW's. This precedes the renewal's post.
        if let Some(grant) = grant {
            shipper.replica.link.allow_reads_until(grant.fetches_until_us);
        }
        // The first lease needs a confirmation that follows the first report, so that should not wait for a heartbeat.
        if !was_waiting && self.renewal.unconfirmed_since_us().is_some() {
            shipper.replicas.schedule.request_heartbeats(reading.now_us);
        }
        self.choose(reading, grant.map_or(0, |grant| grant.echo_us), is_urgent)
    }

    fn choose(&self, reading: Reading, echo_us: u64, is_urgent: bool) -> Option<ClockWords> {
        // The replica serves no strong read without an echo.
        let is_first_echo = echo_us != 0 && self.sent_echo_us == 0;
        if reading.is_heartbeat_due || is_first_echo || is_urgent {
            return Some(ClockWords { echo_us, clock_us: reading.now_us, is_heartbeat: true });
        }
        // A distant replica's lease would expire if each renewal waited for the next heartbeat.
        let is_renewal = reading.has_new_echo && echo_us > self.sent_echo_us;
        // A new value of the RW's clock would cause another echo, and so on without end.
        let clock_us = self.last_heartbeat?.clock_us;
        is_renewal.then_some(ClockWords { echo_us, clock_us, is_heartbeat: false })
    }

    /// Records that a shipment which `began` then has carried `words`.
    pub(super) fn record_sent(&mut self, words: ClockWords, began: Instant, is_voter: bool) {
        self.sent_echo_us = self.sent_echo_us.max(words.echo_us);
        if words.is_heartbeat {
            self.last_heartbeat = Some(Heartbeat { clock_us: words.clock_us, began });
            self.unechoed = self.unechoed.or(self.last_heartbeat).filter(|_| is_voter);
        }
    }

    /// How long a link without records may stay idle.
    pub(super) fn until_next_step(&self, shipper: &Shipper) -> Duration {
        let until_heartbeat = match self.last_heartbeat {
            None => Duration::ZERO,
            Some(beat) if beat.precedes_request(shipper) => FIRST_LEASE_POLL_MIN,
            Some(beat) => shipper.heartbeat.saturating_sub(beat.began.elapsed()),
        };
        // The voters' echoes do not wake this shipper. The checks become rarer, until only the heartbeats remain.
        let Some(since_us) = self.renewal.unconfirmed_since_us() else { return until_heartbeat };
        let waited = Duration::from_micros(lease_clock_us().saturating_sub(since_us));
        until_heartbeat.min(FIRST_LEASE_POLL_MIN.max(waited / 8))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUIET: Reading = Reading { now_us: 900, is_heartbeat_due: false, has_new_echo: false };

    fn after_heartbeat(echo_us: u64) -> Clocks {
        let mut clocks = Clocks::default();
        clocks.record_sent(ClockWords { echo_us, clock_us: 800, is_heartbeat: true }, Instant::now(), true);
        clocks
    }

    #[test]
    fn a_lease_is_renewed_between_heartbeats_without_causing_another_echo() {
        let clocks = after_heartbeat(50);
        let echoed = Reading { has_new_echo: true, ..QUIET };
        let renewal = ClockWords { echo_us: 60, clock_us: 800, is_heartbeat: false };
        assert_eq!(clocks.choose(echoed, 60, false), Some(renewal));
        assert_eq!(clocks.choose(echoed, 50, false), None);
        assert_eq!(clocks.choose(QUIET, 60, false), None);
    }

    #[test]
    fn the_first_echo_and_a_shutdown_do_not_wait_for_a_heartbeat() {
        let clocks = after_heartbeat(0);
        let heartbeat = |echo_us| Some(ClockWords { echo_us, clock_us: 900, is_heartbeat: true });
        assert_eq!(clocks.choose(QUIET, 0, false), None);
        assert_eq!(clocks.choose(QUIET, 60, false), heartbeat(60));
        assert_eq!(clocks.choose(QUIET, 0, true), heartbeat(0));
    }
}
