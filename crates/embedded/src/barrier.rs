//! Lets a view use the replica's link in place of a sync (V4, V5).

use std::sync::Arc;

use headwater_client::{ClientError, Local, LocalBarrier, Lsn};
use headwater_replica::PrefixBarrier;

use crate::executor::OwnedRuntime;
use crate::fork::ProcessLocal;
use crate::local::Session;

struct Barrier {
    /// A view keeps its replica running, and the runtime of a blocking one.
    replica: ProcessLocal<(Session, Option<Arc<OwnedRuntime>>)>,
    prefix: PrefixBarrier,
}

pub(crate) fn new(session: &Session, runtime: Option<Arc<OwnedRuntime>>, prefix: &str) -> Local {
    let replica = ProcessLocal::new((session.clone(), runtime));
    Some(Arc::new(Barrier { replica, prefix: PrefixBarrier::new(prefix) }))
}

impl LocalBarrier for Barrier {
    fn check(&self) -> Result<(), ClientError> {
        self.replica.get().map(drop)
    }

    fn track(&self) -> Option<u64> {
        self.prefix.track(self.replica.get().ok()?.0.shared.state.load().as_ref()?)
    }

    fn unchanged(&self, link: u64, since: Lsn) -> Option<Lsn> {
        self.prefix.unchanged(self.replica.get().ok()?.0.shared.state.load().as_ref()?, link, since)
    }
}
