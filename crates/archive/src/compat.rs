//! Superseded public items. The product does not call them.

use std::path::Path;

use crate::{Archive, ArchiveError, Restored, Until};

#[deprecated(note = "use `Archiver`")]
#[doc(hidden)]
pub type Keeper = crate::Archiver;

impl Archive {
    /// Like [`Archive::restore_into`], but logs why a time is ambiguous.
    #[deprecated(note = "use `restore_into`")]
    pub async fn restore(
        &self,
        dir: &Path,
        until: Until,
        progress: impl Fn(u64, u64) + Send + Sync,
    ) -> Result<Restored, ArchiveError> {
        let (restored, doubts) = self.restore_into(dir, None, until, progress).await?;
        doubts.iter().for_each(|why| tracing::warn!(why, "the time is ambiguous"));
        Ok(restored)
    }
}
