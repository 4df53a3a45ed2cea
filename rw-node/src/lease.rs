//! The two leases that fence a superseded RW (E3).
//!
//! The [`quorum`] lease applies when the default commit mode requires ROs. The [`leader`] lease applies when
//! the cluster uses etcd.

pub(crate) mod quorum;
pub(crate) mod leader;
