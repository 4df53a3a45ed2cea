use std::num::NonZero;
use std::time::Duration;

use headwater_attach::Choice;
use headwater_protocol::embedded::{NAME_BYTES_MAX, PREFIX_BYTES_MAX, Selection};
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use headwater_rdma::BUSY_POLL_MAX;

use crate::OpenError;

/// What a replica keeps, and how it replicates. Start from the default, and set the fields that differ.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReplicaOptions {
    /// Its name in the RW's status, of up to 128 bytes. Default: `embedded-` and the process id.
    pub name: String,
    /// The prefixes of the shards to keep, of up to 16 KiB in total. The default is empty, and keeps all shards.
    pub prefixes: Vec<String>,
    /// How many of each shard's newest entries to keep. Default: all.
    pub newest: Option<u64>,
    /// The memory for shards and entries. Default: 1 GiB.
    pub memory_bytes_max: u64,
    /// The transport. The default prefers shared memory, then RDMA, then TCP.
    pub transport: Choice,
    /// Whether to request a read lease over RDMA or TCP. The RW needs `embedded_read_leases`. Default: false.
    pub read_lease: bool,
    /// The RDMA device's name or address, `off`, or the default `auto`. RDMA bypasses TLS, so with TLS `auto` is `off`.
    pub rdma: String,
    /// The type of service of an RDMA link, as the nodes' `rdma_tos`.
    pub rdma_tos: Option<u8>,
    /// How long the replica's thread polls for the next record before it sleeps, up to 1 s. That lowers latency, and
    /// takes a core while there are writes. Default: zero.
    pub busy_poll: Duration,
    /// Whether `open` returns at once. Reads then go to the nodes until the replica has attached, and only its status and
    /// the log show why it cannot. Default: false.
    pub background: bool,
    /// Whether eventual reads use its last state while no node responds. That can be older than what the session has
    /// seen. Default: false.
    pub offline_reads: bool,
}

impl Default for ReplicaOptions {
    fn default() -> ReplicaOptions {
        ReplicaOptions {
            name: format!("embedded-{}", std::process::id()),
            prefixes: Vec::new(),
            newest: None,
            memory_bytes_max: 1 << 30,
            transport: Choice::Auto,
            read_lease: false,
            rdma: "auto".into(),
            rdma_tos: None,
            busy_poll: Duration::ZERO,
            background: false,
            offline_reads: false,
        }
    }
}

impl ReplicaOptions {
    /// Validates the options, and returns what they select.
    pub(crate) fn selection(&self) -> Result<Selection, OpenError> {
        let lengths = || self.prefixes.iter().map(String::len);
        Err(OpenError::InvalidOption(if !(1..=NAME_BYTES_MAX).contains(&self.name.len()) {
            format!("`name` must have 1 to {NAME_BYTES_MAX} bytes")
        } else if lengths().any(|bytes| bytes > SHARD_NAME_BYTES_MAX)
            || lengths().sum::<usize>() > PREFIX_BYTES_MAX
        {
            format!("`prefixes` may have {SHARD_NAME_BYTES_MAX} bytes each, and {PREFIX_BYTES_MAX} in total")
        } else if self.newest == Some(0) {
            "`newest` must be at least 1".into()
        } else if self.memory_bytes_max == 0 {
            "`memory_bytes_max` must be above 0".into()
        } else if self.busy_poll > BUSY_POLL_MAX {
            format!("`busy_poll` must be at most {BUSY_POLL_MAX:?}")
        } else {
            let prefixes = if self.prefixes.is_empty() { vec![String::new()] } else { self.prefixes.clone() };
            return Ok(Selection::new(prefixes, self.newest.and_then(NonZero::new)));
        }))
    }
}
