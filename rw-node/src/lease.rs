//! The RW's leases.
//!
//! Two fence a superseded RW (E3): the [`quorum`] lease applies when the default commit mode requires ROs, and
//! the [`leader`] lease when the cluster uses etcd.
//! Both trust this host's clock, so strong reads also need a [`confirmation`], and so does the [`renewal`] of a replica's
//! epoch lease (E7). [`read`] leases let ROs serve strong reads without a fetch.
//!
//! ROs of the previous epoch may still serve strong reads, so a restarted RW first waits 1.25 of that epoch's
//! leases in `Wal::start_epoch`; a bootstrap does not wait. The node turns connections away meanwhile, so that
//! clients move on at once. A shorter wait would require persisting every RO before it may read. The member
//! list cannot serve for that, because it omits ROs that keep no log.

pub(crate) mod quorum;
pub(crate) mod confirmation;
pub(crate) mod renewal;
pub(crate) mod leader;
pub(crate) mod read;
