//! Guards the only step that drops committed records: resynchronizing after the logs diverged (F8).

use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_attach::Peer;
use headwater_client::Connection;
use headwater_failover::NodeView;
use headwater_failover::serving::{Divergence, divergence};
use tracing::error;

use crate::state::State;

/// How long the RW may take to accept a connection, and then to send its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

impl State {
    /// Whether this RO may quarantine its log, which differs from that of `peer` as `difference` says.
    pub(crate) async fn may_discard_log(&self, peer: &Peer, difference: &str) -> bool {
        let report = async {
            Connection::open_as(&peer.identity, &peer.rw, STATUS_TIMEOUT).await?.status(STATUS_TIMEOUT).await
        };
        let rw = match report.await {
            Ok(report) => NodeView::of(&peer.rw, &report),
            Err(error) => {
                self.link_info.lock().why = format!("{difference}; {error}");
                return false;
            }
        };
        let mut own = NodeView {
            cluster_id: self.identity.lock().as_ref().map(|identity| identity.cluster_id),
            ..NodeView::default()
        };
        (own.promised, own.log) = (peer.at_least, self.failover_status());
        match divergence(&own, &rw) {
            // `replace_log` blocks responses to promises, so that none reports the log that will be quarantined.
            Divergence::Discard => return self.control.replace_log(rw.epoch),
            Divergence::RwRolledBack => {
                if !self.rollback_detected.swap(true, Ordering::Relaxed) {
                    error!(
                        rw = rw.name,
                        difference, "the RW has lost committed records; keeping this node's log"
                    );
                }
                self.link_info.lock().why = format!("the RW has lost committed records: {difference}");
            }
            _ => {}
        }
        false
    }
}
