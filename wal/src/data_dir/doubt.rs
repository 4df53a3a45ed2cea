//! Records that the log may have lost acknowledged records at its end (F17).
//!
//! A node cannot tell a torn write from damage to its last flushed records. Continuing the log erases the evidence, so
//! recovery persists the doubt first.

use headwater_protocol::Epoch;

use super::DataDir;
use super::small_files::DOUBT;
use crate::error::{FileError, OpenError};

impl DataDir {
    /// The latest epoch in which this node may have acknowledged records that its log has since lost.
    ///
    /// A log that reaches a later epoch has every committed one of them, so the doubt no longer applies to it.
    pub fn doubt(&self) -> Result<Option<Epoch>, OpenError> {
        self.read_json(DOUBT)
    }

    /// Ends the doubt. The log on this disk must have caught up with an RW.
    pub fn clear_doubt(&self) -> Result<(), FileError> {
        self.write_json(DOUBT, &None::<Epoch>)
    }

    /// Starts to doubt a log whose last known epoch is `epoch`. A node without other members has none to ask.
    pub(crate) fn raise_doubt(&self, epoch: Epoch, why: &str) -> Result<(), OpenError> {
        let members = self.members()?;
        // A node persists an epoch's member list before it acknowledges anything in that epoch.
        let epoch = epoch.max(members.epoch);
        let is_member = members.nodes.iter().any(|member| member.node == self.node());
        if !is_member || members.nodes.len() == 1 || self.doubt()? >= Some(epoch) {
            return Ok(());
        }
        tracing::warn!(%epoch, why, "the log may have lost acknowledged records");
        match self.write_json(DOUBT, &epoch) {
            // Without a reserve the node cannot promise either, but it can serve reads.
            Err(error) if error.is_disk_full() => self.files.remember(DOUBT, epoch.to_string().into()),
            written => written?,
        }
        Ok(())
    }
}
