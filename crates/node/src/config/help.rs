//! The help texts of the settings that every role uses.

use super::{Common, Setting};

impl Common {
    /// The settings of every node and their help.
    pub const SETTINGS: [Setting; 23] = [
        Setting(
            "listen",
            "HOST[:PORT]",
            "Address for clients and replication; port 0 picks a free port\n\n\
             A node that listens on a host name advertises that name, unless its certificate covers \
             only the IP address.",
        ),
        Setting(
            "pg_listen",
            "HOST[:PORT]|auto|off",
            "Address of the PostgreSQL listener; the default port is 100 above that of `listen`\n\n\
             auto uses the host of `listen`. With auto, or a host without a port, the port is 7700 if \
             that of `listen` is 7600, and a free port if that of `listen` is 0.",
        ),
        Setting(
            "http_listen",
            "HOST[:PORT]|auto|off",
            "Address for metrics, health checks and the status page; the default port is 200 above that \
             of `listen`\n\n\
             auto uses the host of `listen`. With auto, or a host without a port, the port is 7800 if \
             that of `listen` is 7600, and a free port if that of `listen` is 0.",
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
            "Address that clients and other nodes connect to [default: the host and port of `listen`]\n\n\
             It must be unique to each node. Set it behind NAT. A node that listens on 0.0.0.0 does not \
             start without it.",
        ),
        Setting("name", "NAME", "Node name, shown in `status` and logs"),
        Setting("cluster", "NAME", "Cluster name; nodes of other clusters are refused"),
        Setting(
            "data_dir",
            "DIR|none",
            "Directory for the log and checkpoints; an RO with none stores nothing and cannot be promoted [default: headwater-NAME]",
        ),
        Setting(
            "rdma",
            "auto|off|ADDRESS|DEVICE",
            "RDMA devices to use for replication\n\n\
             With TLS, auto selects no device, because RDMA traffic is not encrypted.",
        ),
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
            "Log level (off, error, warn, info, debug, trace), optionally per module: \
             warn,headwater_wal=debug\n\n\
             A filter that names only libraries, such as h2=debug, adds to the level info. Write \
             off,h2=debug to replace that level.",
        ),
        Setting(
            "connections_max",
            "N",
            "Maximum number of client connections over all listeners\n\n\
             Beyond it, the node still accepts status requests and control commands from admins and \
             other nodes, so that clients cannot block a failover.\n\n\
             The node raises its open file limit to the hard limit. It reserves 256 file descriptors \
             for the log, ROs and probes, and accepts fewer clients if the rest does not suffice.",
        ),
        Setting("deadline", "TIME", "Deadline of requests that specify none"),
    ];
}
