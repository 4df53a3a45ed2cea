//! Each cell's loads, and each contender's servers. Writers are next to the primary, and readers next to the replica.

use benches::system::{Headwater, Route, Standby};
use headwater_protocol::Consistency;

use super::matrix::{Cell, Contender, Link, Workload};
use crate::Result;
use crate::clients::Clients;
use crate::embedded::LEASES_ALLOWED;
use crate::servers::*;
use crate::workload::*;

pub(super) const ENTRY_BYTES: usize = 256;
/// At this rate, an entry of [`OLD_PAGES`] reaches the RO about 5 ms after the RW has committed it. Until then the
/// global and shard timestamps are ahead of the RO, and only the page level avoids a wait.
const SLOW_LINK_BYTES_PER_S: u64 = 12_500_000;
/// Starts with more than one page.
const OLD_PAGES: Load = Load { filled: (65, ENTRY_BYTES), is_bounded: false, ..writers(1, 64 << 10) };

/// The measured and the background load, which are the same for every contender.
pub(super) fn of(Cell { workload, link, clients }: Cell) -> (Load, Load) {
    let (clients, round_trip) = (usize::from(clients), link.added().as_secs_f64());
    let scale = if link == Link::Verbs { 0.1 } else { 1.0 };
    let at = |rate: f64, load| Load { rate: Some(rate * scale), ..load };
    let heads = Load { shards: clients.min(16), ..readers(clients, ENTRY_BYTES) };
    let scans = Load { scans: 100, filled: (SCAN_ENTRIES, ENTRY_BYTES), ..heads };
    let sustainable = (clients as f64 / (3.0 * round_trip + 0.001)).min(2000.0);
    // Low enough that three etcd members on two cores have CPU time left for reads.
    let others = background(200.0 * scale);
    // A shard's writes are serial, and may each take a round trip and a flush.
    let serial = at(1.0 / (1.25 * round_trip + 0.001), writers(1, ENTRY_BYTES));
    match workload {
        Workload::Head => (heads, others),
        Workload::HeadOpen => (at(sustainable, heads), others),
        Workload::Scan => (scans, others),
        Workload::ScanOpen => (at(sustainable, scans), others),
        Workload::Hot => (Load { shards: 0, ..heads }, serial),
        Workload::OldPages => (Load { shards: 0, ..scans }, at(70.0, OLD_PAGES)),
        Workload::Commit | Workload::Killed | Workload::Frozen => (IDLE, writers(clients, ENTRY_BYTES)),
    }
}

pub(super) fn setup(link: Link, contender: Contender) -> (Setup, Access) {
    let pair = |flags| Setup { flags, ..headwater(1, link.transport()) };
    let (setup, access) = match contender {
        Contender::Rw => (pair(&[]), Access::Remote),
        Contender::Eventual => (pair(&[]), Access::Eventual),
        Contender::Fetching | Contender::IbReadLat => (pair(&[]), Access::Strong),
        Contender::Lease => (pair(READ_LEASE), Access::Strong),
        Contender::LeaseEventual => (pair(READ_LEASE), Access::Eventual),
        Contender::Received => (pair(&[("commit", "received 1")]), Access::Strong),
        Contender::Etcd => (peer(Product::Etcd3), Access::Strong),
        Contender::PgPrimary => (postgresql(Standby::None), Access::Remote),
        Contender::PgStandby => (postgresql(Standby::RemoteApply), Access::Strong),
        Contender::Embedded => (
            Setup { ros: 0, ..pair(LEASES_ALLOWED) },
            Access::Blocking(Driver::Embedded { read_lease: true }),
        ),
        Contender::Redis => (
            peer(Product::RedisInMemory),
            Access::Blocking(Driver::Pipeline { depth: 1, consistency: Consistency::Strong }),
        ),
    };
    (Setup { delay: link.added(), ..setup }, access)
}

pub(super) async fn connect(servers: &mut Servers, cell: Cell, contender: Contender) -> Result<Clients> {
    let ((setup, access), (load, background)) = (setup(cell.link, contender), of(cell));
    let servers = servers.get(setup).await?;
    if let Ok(Route::Delayed(proxy)) = servers.cluster().map(Headwater::route) {
        proxy.limit_bandwidth((cell.workload == Workload::OldPages).then_some(SLOW_LINK_BYTES_PER_S));
    }
    Clients::connect(servers, Load { access, ..load }, background).await
}
