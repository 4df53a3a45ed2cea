//! Starts an erasure.

use headwater_protocol::order::AdminCommand;
use headwater_protocol::{Error, Lsn, formats};
use tokio::time::Instant;

use crate::{Client, ClientError, operation};

impl Client {
    /// Has every node erase the deleted and truncated entries from its files. It needs the role `admin` and log format 4.
    ///
    /// It returns the LSN of the request once that is committed. The nodes then work in the background, and show their
    /// progress in their [reports](Client::reports). A repetition is safe, but starts that work again.
    pub async fn erase(&self) -> Result<Lsn, ClientError> {
        let expires = self.expiry();
        let left = || expires.saturating_duration_since(Instant::now());
        let (address, rw) = self.rw_report().await?;
        if rw.log_format < Some(formats::EPOCH_IDS) {
            return Err(Error::needs_format_4("erasing").into());
        }
        let (rw, _) = self.open_checked(&address, left()).await?;
        rw.perform(operation::order(&AdminCommand::Erase), left()).await?;
        let erasure = rw.report(left()).await?.erasure;
        Ok(erasure.ok_or_else(|| Error::Unknown("the RW does not report the erasure".into()))?.lsn)
    }
}
