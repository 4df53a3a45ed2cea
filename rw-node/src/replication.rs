//! The sending side of log shipping.
//!
//! [`attach`] runs the handshake with an RO and registers it in [`replicas`]. A [`ship`] thread then writes
//! the log into its ring buffer. RDMA connections arrive through [`rdma_listener`].

pub(crate) mod replicas;
pub(crate) mod embedded;
pub(crate) mod ship;
pub(crate) mod rdma_listener;
pub(crate) mod attach;
