//! Starts an erasure.

use headwater_protocol::order::Order;
use headwater_protocol::{Error, Lsn};
use tokio::time::Instant;

use crate::{Client, ClientError, operation};

impl Client {
    /// Has every node erase the deleted and truncated entries from its files. It needs the role `admin`.
    ///
    /// It returns the LSN of the request once that is committed. The nodes then work in the background, and show their
    /// progress in their [reports](Client::status). A repetition is safe, but starts that work again.
    pub async fn erase(&self) -> Result<Lsn, ClientError> {
        let expires = self.expiry();
        let left = || expires.saturating_duration_since(Instant::now());
        let (address, _) = self.rw_report().await?;
        let (rw, _) = self.open_checked(&address, left()).await?;
        rw.perform(operation::order(&Order::Erase), left()).await?;
        let erasure = rw.status(left()).await?.erasure;
        Ok(erasure.ok_or_else(|| Error::Unknown("the RW does not report the erasure".into()))?.lsn)
    }
}
