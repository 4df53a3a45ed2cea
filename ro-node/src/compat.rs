//! Superseded public items. The product does not call them.

use headwater_node::{Host, Server};
use headwater_wal::AnyRecord;

use crate::{Beginning, Config, Ended, RoError, run};

#[deprecated(note = "use `run`")]
#[doc(hidden)]
pub fn follow(
    host: &Host,
    server: Server,
    config: &Config,
    entry_bytes_max: usize,
    beginning: Beginning,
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
    beginning: Beginning<AnyRecord>,
) -> Result<Ended, RoError> {
    run(host, server, config, entry_bytes_max, beginning)
}
