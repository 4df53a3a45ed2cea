//! The RW's leases.
//!
//! Two fence a superseded RW (E3): the [`quorum`] lease applies when the default commit mode requires ROs, and
//! the [`leader`] lease when the cluster uses etcd. [`read`] leases let ROs serve strong reads without a fetch.

pub(crate) mod quorum;
pub(crate) mod leader;
pub(crate) mod read;
