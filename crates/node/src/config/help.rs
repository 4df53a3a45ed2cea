//! The help texts of the settings that every role uses.

use super::{Common, Setting};

impl Common {
    /// The settings of every node and their help.
    pub const SETTINGS: [Setting; 23] = [
        Setting(
            "listen",
            "HOST[:PORT]",
            "Address for native clients and replication\n\n\
             Port 0 picks a free port. A node that listens on a host name advertises that name, unless its \
             certificate covers only the IP address.",
        ),
        Setting(
            "pg_listen",
            "HOST[:PORT]|auto|off",
            "Address of the PostgreSQL listener; auto is 100 ports above `listen`\n\n\
             auto uses the host of `listen`. With auto, or a host without a port, the port is 7700 if that of \
             `listen` is 7600, and a free port if that of `listen` is 0.",
        ),
        Setting(
            "http_listen",
            "HOST[:PORT]|auto|off",
            "Address for metrics, probes and the status page; auto is 200 ports above `listen`\n\n\
             auto uses the host of `listen`. With auto, or a host without a port, the port is 7800 if that of \
             `listen` is 7600, and a free port if that of `listen` is 0.",
        ),
        Setting(
            "secret_file",
            "FILE",
            "File with the cluster secret, the same on all nodes; makes authentication mandatory",
        ),
        Setting("users", "FILE", "File with users and their roles; see `headwater user`"),
        Setting("tls_cert", "FILE", "The node's certificate chain (PEM); other hosts must then use TLS"),
        Setting("tls_key", "FILE", "Private key of `tls_cert` (PEM)"),
        Setting(
            "tls_ca",
            "FILE",
            "Certificate authorities of the other nodes (PEM); enables TLS between nodes",
        ),
        Setting(
            "anonymous",
            "local|on|off",
            "Allow running without authentication: local (on loopback), on (UNSAFE) or off\n\n\
             on allows it on any address. off requires `secret_file`.",
        ),
        Setting(
            "advertise",
            "HOST[:PORT]",
            "Address that clients and other nodes connect to [default: as `listen`]\n\n\
             It must be unique to each node. Set it behind NAT. A node that listens on 0.0.0.0 does not start \
             without it.",
        ),
        Setting("name", "NAME", "Name in `status` and logs; give each node its own"),
        Setting("cluster", "NAME", "Cluster name; nodes of other clusters are refused"),
        Setting(
            "data_dir",
            "DIR|none",
            "Directory for the log and checkpoints [default: headwater-NAME]\n\n\
             An RO with none stores nothing, cannot be promoted and does not count toward the commit quorum.",
        ),
        Setting(
            "rdma",
            "auto|off|ADDRESS|DEVICE",
            "RDMA devices to use for replication\n\n\
             As the RW, the node offers the addresses of all active ports (auto), the device's first \
             address, or the given address. It skips loopback and link-local IPv6 addresses. Name \
             an address to select one of a device's ports or VLANs, or a bond.\n\n\
             With TLS, auto selects no device, because RDMA traffic is not encrypted.",
        ),
        Setting(
            "checkpoint_bytes",
            "SIZE",
            "Log growth that triggers a checkpoint\n\n\
             If the last checkpoint is larger, its size applies instead.",
        ),
        Setting(
            "log_keep_bytes",
            "SIZE",
            "Log retained for lagging ROs and the archive\n\n\
             An RO further behind fetches a checkpoint. The RW retains more if its checkpoints need it. With \
             `archive`, ROs retain this much too.",
        ),
        Setting(
            "archive",
            "DIR|URL|none",
            "Backup location: an existing directory or s3://BUCKET/PREFIX\n\n\
             It receives checkpoints and log. Set the same on all nodes. A directory can also be a file:// URL. \
             An RO that needs a checkpoint takes it from the archive, or from the RW if listing the archive takes \
             over 10s.",
        ),
        Setting(
            "archive_every",
            "TIME",
            "Interval at which the RW archives new log\n\n\
             The RW also uploads after every 8MiB of log, and for up to 5s in a graceful shutdown. Each \
             upload is a new object, so a longer interval means fewer objects to list.",
        ),
        Setting(
            "fsync",
            "on|off",
            "Flush writes to disk; off is UNSAFE\n\n\
             off is for tests, because a host crash then loses acknowledged writes.",
        ),
        Setting(
            "ready_file",
            "FILE",
            "File to which the node writes its address once it serves\n\n\
             The node removes the file at start-up, and writes it atomically.",
        ),
        Setting(
            "log",
            "FILTER",
            "Log level, or a filter such as warn,headwater_wal=debug\n\n\
             The levels are off, error, warn, info, debug and trace. A filter that names only libraries, such as \
             h2=debug, adds to the level info. Write off,h2=debug to replace that level.",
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
