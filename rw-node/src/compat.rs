//! Superseded public items. The product does not call them.

use headwater_archive::Archive;
use headwater_node::{Host, Server};
use headwater_protocol::formats;
use headwater_wal::{ReignOptions, Standing};

use crate::{Config, Ended, LeaderLease, Mandate, ReignError};

/// Like [`run`](crate::run), for an RW that steps down as soon as it loses `mandate`.
///
/// It never starts log format 3: the released ways to recover a `standing` drop the entries' times.
#[deprecated(note = "use `run`")]
#[doc(hidden)]
pub fn reign(
    host: &Host,
    server: Server,
    config: &Config,
    standing: Standing,
    options: &ReignOptions,
    mandate: Option<Mandate>,
    archive: Option<Archive>,
) -> Result<Ended, ReignError> {
    let lease = mandate.map(|mandate| LeaderLease { mandate, key: None });
    let config = Config { log_format_max: config.log_format_max.min(formats::COMMITS), ..config.clone() };
    crate::run(host, server, &config, standing, options, lease, archive)
}
