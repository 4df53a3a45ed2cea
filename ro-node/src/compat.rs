//! Superseded public items. The product does not call them.

use headwater_archive::Archive;
use headwater_node::config::Setting;
use headwater_node::internal::settings::released_settings;
use headwater_node::{Host, Server};
use headwater_wal::AnyRecord;

use crate::{Config, DurableLog, Ended, InitialState, RoError, run};

impl Config {
    /// The settings of the first releases, and their help.
    #[deprecated(note = "the node uses the settings' declarations")]
    pub const SETTINGS: [Setting; 2] = released_settings::<Config, 2>(["rw", "transport"]);

    /// The settings that were added up to release 1cc7b16e.
    #[deprecated(note = "the node uses the settings' declarations")]
    pub const MORE_SETTINGS: &[Setting] = &released_settings::<Config, 3>(["read_lease", "peers", "voter"]);
}

#[deprecated(note = "use `run`")]
#[doc(hidden)]
pub fn follow(
    host: &Host,
    server: Server,
    config: &Config,
    entry_bytes_max: usize,
    beginning: InitialState,
) -> Result<Ended, RoError> {
    run(host, server, config, entry_bytes_max, beginning.into())
}

#[deprecated(note = "use `run`")]
#[doc(hidden)]
pub fn follow_v2(
    host: &Host,
    server: Server,
    config: &Config,
    entry_bytes_max: usize,
    beginning: InitialState<AnyRecord>,
) -> Result<Ended, RoError> {
    run(host, server, config, entry_bytes_max, beginning)
}

#[deprecated(note = "use `InitialState`")]
#[doc(hidden)]
pub type Beginning<R = headwater_wal::Record> = crate::InitialState<R>;

#[deprecated(note = "use `DurableLog`")]
#[doc(hidden)]
pub type Kept = crate::DurableLog;

impl InitialState {
    #[deprecated(note = "use `empty`")]
    #[doc(hidden)]
    pub fn anew(kept: Option<DurableLog>, archive: Option<Archive>) -> InitialState {
        Self::empty(kept, archive)
    }
}
