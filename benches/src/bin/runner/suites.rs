//! The suites. Each defines its flags, cases, tables and targets.

pub(crate) mod ablations;
pub(crate) mod growth;
pub(crate) mod heavy_requests;
pub(crate) mod history;
pub(crate) mod modes;
pub(crate) mod peers;
pub(crate) mod read_latency;
pub(crate) mod read_limits;
pub(crate) mod read_under_writes;
pub(crate) mod recovery;
pub(crate) mod write_limits;
