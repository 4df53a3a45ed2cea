//! Lets a view use the replica's link in place of a sync (V4, V5).

use std::sync::{Arc, Weak};

use headwater_client::view_internal::{Local, LocalBarrier};
use headwater_client::{ClientError, Lsn};
use headwater_replica::{TrackedPrefix, Upstream};
use parking_lot::RwLock;

use crate::executor::OwnedRuntime;
use crate::fork::ProcessLocal;
use crate::local::Session;

struct Barrier {
    /// A view keeps its replica running, and the runtime of a blocking one.
    replica: ProcessLocal<(Session, Option<Arc<OwnedRuntime>>)>,
    prefix: String,
    link: RwLock<Option<Link>>,
}

struct Link {
    number: u64,
    upstream: Weak<Upstream>,
    tracked: Arc<TrackedPrefix>,
}

pub(crate) fn new(session: &Session, runtime: Option<Arc<OwnedRuntime>>, prefix: &str) -> Local {
    let replica = ProcessLocal::new((session.clone(), runtime));
    Some(Arc::new(Barrier { replica, prefix: prefix.into(), link: RwLock::default() }))
}

impl LocalBarrier for Barrier {
    fn check(&self) -> Result<(), ClientError> {
        self.replica.get().map(drop)
    }

    fn track(&self) -> Option<u64> {
        let state = self.replica.get().ok()?.0.shared.state.load_full()?;
        let (upstream, mut link) = (state.current().clone()?, self.link.write());
        if link.as_ref().is_none_or(|link| link.upstream.as_ptr() != Arc::as_ptr(&upstream)) {
            let tracked = upstream.pipeline.try_track(&self.prefix, &state.positions)?;
            let number = link.as_ref().map_or(0, |link| link.number + 1);
            *link = Some(Link { number, upstream: Arc::downgrade(&upstream), tracked });
        }
        link.as_ref().map(|link| link.number)
    }

    fn unchanged(&self, number: u64, since: Lsn) -> Option<Lsn> {
        let (state, link) = (self.replica.get().ok()?.0.shared.state.load(), self.link.read());
        let link = link.as_ref().filter(|link| link.number == number)?;
        link.tracked.unchanged(state.as_ref()?, &*link.upstream.upgrade()?, since)
    }
}
