//! Moves a cluster to the newest log format.

use headwater_protocol::formats::{ENTRY_META, NEWEST};
use headwater_protocol::order::AdminCommand;
use tokio::time::Instant;

use crate::{Client, ClientError, operation};

/// The result of [`Client::upgrade_format`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FormatUpgrade {
    /// The log format before the call.
    pub previous: u32,
    /// The log format now.
    pub format: u32,
}

impl Client {
    /// Moves the cluster to the newest log format, or to format 3 if the RW has `log_format_max = 3`. It needs the
    /// role `admin`, and is safe to repeat.
    ///
    /// From format 3 on, new entries keep their LSN and commit time. From format 4 on, feed positions and the archive
    /// distinguish the branches that a rollback creates.
    ///
    /// This cannot be undone: older releases can no longer join the cluster or open its files. It is refused until
    /// every member has been upgraded.
    pub async fn upgrade_format(&self) -> Result<FormatUpgrade, ClientError> {
        let expires = self.expiry();
        let left = || expires.saturating_duration_since(Instant::now());
        let (address, rw) = self.rw_report().await?;
        let previous = rw.log_format.ok_or_else(|| {
            ClientError::InvalidArgument(format!(
                "the RW at {address} cannot write log format {NEWEST}; upgrade it"
            ))
        })?;
        // Send the command even if the RW reports the new format: after a restart, its log may not be committed yet.
        let command = |format| operation::order(&AdminCommand::UpgradeFormat { format });
        let (connection, _) = self.open_checked(&address, left()).await?;
        match connection.perform(command(NEWEST), left()).await {
            // The response of version 0.1.1.
            Err(error) if error.to_string().contains("upgrades only to log format 3,") => {
                connection.perform(command(ENTRY_META), left()).await?
            }
            performed => performed?,
        };
        let format = self.rw_report().await?.1.log_format.unwrap_or(previous);
        Ok(FormatUpgrade { previous, format })
    }
}
