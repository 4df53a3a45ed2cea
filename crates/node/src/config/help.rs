//! The help texts of the settings that every role uses.

use super::{Common, Setting};

impl Common {
    /// The settings of every node and their help.
    pub const SETTINGS: [Setting; 23] = [
        Setting("listen", "HOST[:PORT]", "Address for clients and replication; port 0 picks a free port"),
        Setting(
            "pg_listen",
            "HOST[:PORT]|auto|off",
            "Address of the PostgreSQL listener; the default port is 100 above that of `listen`",
        ),
        Setting(
            "http_listen",
            "HOST[:PORT]|auto|off",
            "Address for metrics, health checks and the status page; the default port is 200 above that of `listen`",
        ),
        Setting(
            "secret_file",
            "FILE",
            "File with the cluster secret, the same on all nodes; makes authentication mandatory",
        ),
        Setting("users", "FILE", "File with users and their roles; see `headwater user`"),
        Setting(
            "tls_cert",
            "FILE",
            "The node's certificate chain (PEM); connections from other hosts must then use TLS",
        ),
        Setting("tls_key", "FILE", "Private key of `tls_cert` (PEM)"),
        Setting(
            "tls_ca",
            "FILE",
            "Certificate authorities of the other nodes (PEM); enables TLS between nodes",
        ),
        Setting(
            "anonymous",
            "local|on",
            "Allow running without authentication: local (only on loopback) or on (on any address; UNSAFE)",
        ),
        Setting(
            "advertise",
            "HOST[:PORT]",
            "Address that clients and other nodes connect to [default: the host and port of `listen`]",
        ),
        Setting("name", "NAME", "Node name, shown in `status` and logs"),
        Setting("cluster", "NAME", "Cluster name; nodes of other clusters are refused"),
        Setting(
            "data_dir",
            "DIR|none",
            "Directory for the log and checkpoints; an RO with none stores nothing and cannot be promoted [default: headwater-NAME]",
        ),
        Setting("rdma", "auto|off|ADDRESS|DEVICE", "RDMA devices to use for replication"),
        Setting(
            "checkpoint_bytes",
            "SIZE",
            "Log growth that triggers a checkpoint, or the last checkpoint's size if that is larger",
        ),
        Setting(
            "log_keep_bytes",
            "SIZE",
            "Maximum log retained for lagging ROs; an RO further behind fetches a checkpoint",
        ),
        Setting(
            "archive",
            "DIR|URL|none",
            "Backup location for checkpoints and log: an existing directory or s3://BUCKET/PREFIX",
        ),
        Setting("archive_every", "TIME", "Interval at which the RW archives new log"),
        Setting(
            "fsync",
            "on|off",
            "Flush writes to disk; off is UNSAFE and for tests, because a host crash loses acknowledged writes",
        ),
        Setting("ready_file", "FILE", "File to which the node writes its address once it serves"),
        Setting(
            "log",
            "FILTER",
            "Log level (off, error, warn, info, debug, trace), optionally per module: warn,headwater_wal=debug",
        ),
        Setting("connections_max", "N", "Maximum number of client connections over all listeners"),
        Setting("deadline", "TIME", "Deadline of requests that specify none"),
    ];
}
