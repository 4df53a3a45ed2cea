//! The sending side of log shipping.
//!
//! [`attach`] runs the handshake with an RO and registers it in [`replicas`]. The [`ship`] threads then write
//! the log into its ring buffer, when the [`schedule`] wakes them. RDMA connections arrive through [`rdma_listener`].

pub(crate) mod replicas;
pub(crate) mod embedded;
pub(crate) mod schedule;
pub(crate) mod ship;
pub(crate) mod rdma_listener;
pub(crate) mod attach;
