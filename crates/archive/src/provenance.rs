//! Tells an archive that has lost a layer from one that never had it (A2).

use std::time::SystemTime;

use headwater_protocol::History;
use headwater_wal::layers::LayerName;
use object_store::ObjectStoreExt;

use crate::names::{EpochDir, ObjectName};
use crate::{Archive, ArchiveError};

impl Archive {
    /// Whether the archive shows that it had the layer `name`, which a node offloaded at the time `offloaded`.
    ///
    /// It does if it was already the archive of the layer's epoch then, or if it has a checkpoint that needs the layer
    /// (H8). An archive that was set or emptied later has neither.
    pub async fn has_held(
        &self,
        name: &LayerName,
        offloaded: SystemTime,
        history: &History,
    ) -> Result<bool, ArchiveError> {
        let check = async {
            if let Some(epoch) = history.0.iter().rfind(|epoch| epoch.start < name.horizon) {
                let path = self.path(EpochDir::of(epoch), ObjectName::History);
                match self.store.head(&path).await {
                    Ok(object) if SystemTime::from(object.last_modified) < offloaded => return Ok(true),
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(ArchiveError::store("read", &path)(error)),
                }
            }
            Ok(self.newest_checkpoint(history).await?.is_some_and(|newest| newest.layers_end >= name.to))
        };
        self.unless_hung(check).await
    }
}
