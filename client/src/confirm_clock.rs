//! Confirms the RW's clock for retention.

use headwater_protocol::order::Order;
use tokio::time::Instant;

use crate::{Client, ClientError, operation};

/// The result of [`Client::confirm_clock`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ClockConfirmation {
    /// The RW's clock just before the confirmation, in Unix ms.
    pub time_ms: u64,
    /// Whether the clock was in doubt, so that age limits counted only running time.
    pub was_waiting: bool,
}

impl Client {
    /// Confirms that the RW's clock is right, so that age limits follow it again after a jump or a long downtime.
    /// It needs the role `admin`, and is safe to repeat.
    ///
    /// The RW then removes the entries that are too old by that clock, which cannot be undone.
    pub async fn confirm_clock(&self) -> Result<ClockConfirmation, ClientError> {
        let expires = self.expiry();
        let left = || expires.saturating_duration_since(Instant::now());
        let (address, rw) = self.rw_report().await?;
        let time_ms = rw.health.wall_ms;
        let command = operation::order(&Order::ConfirmClock);
        self.open_checked(&address, left()).await?.0.perform(command, left()).await?;
        let was_waiting = rw.retention.is_some_and(|retention| retention.clock_doubt.is_some());
        Ok(ClockConfirmation { time_ms, was_waiting })
    }
}
