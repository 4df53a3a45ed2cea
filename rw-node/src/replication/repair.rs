//! Starts the repair and offloading of the RW's history files.

use std::sync::Arc;

use headwater_archive::Archive;
use headwater_layer_copy::{LogPrefix, Upkeep};
use headwater_node::Host;
use headwater_wal::layers::LayerStore;
use headwater_wal::{OpenError, Wal};

use crate::write::commit::Commit;

pub(crate) fn start(
    host: &Host,
    wal: &Wal,
    commit: &Arc<Commit>,
    archive: Option<Archive>,
) -> Result<Upkeep, OpenError> {
    // A promotion may have interrupted a rebuild. If this fails, the files only take space.
    let _ = wal.dir().staging().discard();
    let (shown, identity) = (commit.clone(), wal.identity());
    // Whatever the RW has committed is on its disk.
    let log =
        move || shown.is_confirmed().then(|| LogPrefix::new(shown.published_as_shown(), identity.clone()));
    Ok(Upkeep::spawn(host, wal.dir(), LayerStore::of(&commit.log), archive, true, log)?)
}
