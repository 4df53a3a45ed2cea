//! Lookups whose unfinished results are replies.

use std::sync::Arc;

use futures_util::FutureExt;
use headwater_protocol::{Lsn, Served};
use headwater_shard_log::{Bounds, Query, Scope, ShardLog};

use super::planned::PlannedScan;
use crate::request::read::LookupProgress;
use crate::{Found, Handled, Lookup, Origin, Read, Reply};

impl Query for Lookup {
    type Output = Reply;

    fn scope(&self) -> Scope<'_> {
        self.depends_on()
    }

    fn execute(&self, log: &ShardLog, position: Lsn, served: Served) -> (Reply, Option<Bounds>) {
        let (found, bounds) = self.find(log, position, served);
        let reply = match found {
            Found::Reply(reply) => reply,
            Found::Passed(reflects) => Reply::Passed(reflects),
            Found::Planned(scan) => Reply::Planned(PlannedScan(*scan).into()),
        };
        (reply, bounds)
    }
}

impl Read {
    /// Executes the read on `log`. `serve` serves one lookup at the read's consistency level.
    #[deprecated(note = "the node uses `Read::serve`")]
    pub fn execute(
        self,
        log: &Arc<ShardLog>,
        origin: Origin<'_>,
        serve: impl FnOnce(Lookup) -> Handled,
    ) -> Handled {
        let found = |reply| match reply {
            Reply::Passed(reflects) => Found::Passed(reflects),
            Reply::Planned(scan) => Found::Planned(scan.0.into()),
            reply => Found::Reply(reply),
        };
        self.serve_with(&log.clone().into(), origin, |lookup| match serve(lookup) {
            Handled::Now(reply) => LookupProgress::Found(found(reply)),
            later => LookupProgress::Wait(move || later.reply().map(found)),
        })
    }
}
