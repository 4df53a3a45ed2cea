//! Decides how much of a disk stays free, and when a checkpoint frees some of it (W12). No I/O.

use headwater_protocol::status::DiskStatus;

/// The headroom covers the log of the removals, and the files for the appends to the preallocated log. That is this
/// many segments up to the size below, but at least two segments and two ring buffers.
const SLACK_SEGMENTS: u64 = 16;
const SLACK_BYTES: u64 = 256 << 20;

/// The sizes that the budget depends on, in bytes.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Sizes {
    pub(crate) disk: u64,
    /// It includes checkpoints that are incomplete or obsolete, because the headroom is there for them.
    pub(crate) free: u64,
    pub(crate) segment: u64,
    pub(crate) ring: u64,
    /// About the size of a checkpoint of the current state.
    pub(crate) state: u64,
    /// The two checkpoints that are kept, newest first.
    pub(crate) checkpoints: [u64; 2],
    pub(crate) layers: u64,
    pub(crate) largest_layer: u64,
}

impl Sizes {
    /// What it takes to replace both checkpoints, and to rewrite a layer. A small disk keeps room for one checkpoint.
    fn default_headroom(&self) -> u64 {
        let slack = (SLACK_SEGMENTS * self.segment).min(SLACK_BYTES).max(2 * (self.segment + self.ring));
        let checkpoints = self.state + self.state.saturating_sub(self.checkpoints[1]);
        (slack + checkpoints + self.largest_layer).min((self.disk / 4).max(self.state + self.disk / 16))
    }

    /// The budget with this headroom, or else the default.
    pub(crate) fn budget(&self, headroom: Option<u64>) -> DiskStatus {
        let mut status = DiskStatus::default();
        status.headroom_bytes = headroom.unwrap_or_else(|| self.default_headroom());
        status.available_bytes = self.free.saturating_sub(status.headroom_bytes);
        status.exhausted = status.headroom_bytes > 0 && status.available_bytes < self.segment;
        // Relative to the node's own files, because it may share a large disk.
        status.low =
            status.exhausted || status.available_bytes < (status.headroom_bytes / 2).max(self.layers / 4);
        status
    }

    /// Whether to replace both checkpoints ahead of time. That frees `log_bytes`, and their removed entries.
    pub(crate) fn wants_checkpoints(&self, budget: &DiskStatus, log_bytes: u64) -> bool {
        let gain = (log_bytes + self.checkpoints[0] + self.checkpoints[1]).saturating_sub(2 * self.state);
        let gain_min =
            if budget.exhausted { self.state / 8 } else { (2 * self.state).max(budget.available_bytes / 4) };
        self.state < self.free && gain >= gain_min.max(2 * self.segment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZES: Sizes = Sizes {
        disk: 10_000,
        free: 0,
        segment: 1,
        ring: 4,
        state: 100,
        checkpoints: [90, 70],
        layers: 2000,
        largest_layer: 54,
    };

    #[test]
    fn w12_the_warning_comes_first_and_the_headroom_fits_a_cleanup() {
        let levels = [700, 699, 201, 200]
            .map(|free| Sizes { free, ..SIZES }.budget(None))
            .map(|it| (it.low, it.exhausted));
        assert_eq!(levels, [(false, false), (true, false), (true, false), (true, true)]);
        assert_eq!(SIZES.budget(None).headroom_bytes, 16 + 100 + 30 + 54);
        assert_eq!([600, 320].map(|disk| Sizes { disk, ..SIZES }.budget(None).headroom_bytes), [150, 120]);
        assert!(!SIZES.budget(Some(0)).exhausted);
    }

    #[test]
    fn w12_checkpoints_are_early_only_if_space_is_short_and_they_fit_and_pay() {
        let wants = |(free, log_bytes)| {
            let sizes = Sizes { free, ..SIZES };
            sizes.wants_checkpoints(&sizes.budget(None), log_bytes)
        };
        let cases = [(9000, 2000), (600, 240), (600, 239), (200, 52), (200, 51), (100, 9000)];
        assert_eq!(cases.map(wants), [false, true, false, true, false, false]);
    }
}
