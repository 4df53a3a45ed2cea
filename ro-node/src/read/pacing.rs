//! Decides when to send the next fetch (R2).

use std::collections::VecDeque;

pub(super) const IN_FLIGHT_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Pacing {
    /// Reads that wait for the next fetch.
    waiting: usize,
    /// The number of reads in each fetch in flight.
    in_flight: VecDeque<usize>,
    /// The recent peak of concurrent reads, times 16.
    peak: usize,
    overdue: bool,
}

impl Pacing {
    /// Adds a read to the next fetch. Returns whether it is the first.
    pub(super) fn add_read(&mut self) -> bool {
        self.waiting += 1;
        self.peak = self.peak.max(16 * (self.waiting + self.in_flight.iter().sum::<usize>()));
        self.waiting == 1
    }

    pub(super) fn is_due(&self) -> bool {
        let is_full = self.waiting * IN_FLIGHT_MAX * 16 >= self.peak;
        self.waiting > 0
            && self.in_flight.len() < IN_FLIGHT_MAX
            && (self.in_flight.is_empty() || is_full || self.overdue)
    }

    pub(super) fn sent(&mut self) {
        self.in_flight.push_back(std::mem::take(&mut self.waiting));
        self.peak -= self.peak / 16;
        self.overdue = false;
    }

    pub(super) fn completed(&mut self) {
        self.in_flight.pop_front();
        self.overdue = self.waiting > 0;
    }
}
