//! The settings as `--help`, the man page and `docs/reference/settings.md` present them.

use headwater_node::config::{Common, Group, Setting};

pub(super) const ALL_SETTINGS: &[&[Setting]] = &[
    &Common::SETTINGS,
    &headwater_rw_node::Config::SETTINGS,
    headwater_rw_node::Config::MORE_SETTINGS,
    &headwater_ro_node::Config::SETTINGS,
    headwater_ro_node::Config::MORE_SETTINGS,
    SETTINGS,
];

pub(super) const GROUPS: &[Group] = &[
    Group::new("Node", "name cluster log ready_file deadline session_threads"),
    Group::new(
        "Network",
        "listen advertise pg_listen pg_forward_writes http_listen http_api http_origins http_hosts \
         connections_max transport rdma rdma_tos busy_poll",
    ),
    Group::new("Authentication and TLS", "secret_file users tls_cert tls_key tls_ca anonymous"),
    Group::new(
        "Storage",
        "data_dir segment_bytes log_format_max retention_every checkpoint_bytes disk_headroom \
         log_keep_bytes archive archive_every scrub_every feed_wal direct_io fsync",
    ),
    Group::new("Memory and history", "memory_quota evict_above offload_above"),
    Group::new(
        "Discovery and failover",
        "voter peers rw etcd etcd_ttl etcd_tls_ca etcd_tls_cert etcd_tls_key etcd_user \
         etcd_password_file",
    ),
    Group::new(
        "Commits and reads",
        "commit commit_when_short ring_bytes entry_bytes_max in_flight_max lease read_lease \
         read_lease_duration embedded_max embedded_read_leases shard_slots page_slots page_entries",
    ),
];

/// The settings that this crate adds.
const SETTINGS: &[Setting] = &[
    Setting(
        "pg_forward_writes",
        "on|off",
        "Whether an RO accepts SQL writes and forwards their commits to the RW\n\n\
         Set it on every node. Clients can then use any node, and their sessions outlive a failover.",
    ),
    Setting(
        "http_api",
        "on|off",
        "Whether the HTTP listener also serves reads and writes\n\n\
         The API is under /v1/, and the status page then shows data. Without authentication, every client \
         that reaches `http_listen` can then read and write all shards.",
    ),
    Setting(
        "http_hosts",
        "NAME,...",
        "Further host names under which the HTTP API is served without authentication\n\n\
         An example is a load balancer's name. IP addresses, localhost and the advertised name always work. \
         Other names are refused, because a web page can point its own name at the node. With authentication, \
         every name works.",
    ),
    Setting(
        "http_origins",
        "ORIGIN,...",
        "Origins of the web pages that may use the HTTP API\n\n\
         An example is https://app.example.com. Such a page can send any request with the browser's \
         credentials. The node's own origin always works.",
    ),
    Setting(
        "session_threads",
        "N|auto",
        "Threads that serve clients [default: auto]\n\n\
         From 1 to 1024. auto is one fewer than the cores, but at least 1.",
    ),
    Setting(
        "rdma_tos",
        "0..255|auto",
        "Type of service of RDMA links [default: auto]\n\n\
         It is 4 x DSCP + ECN, and selects the lossless traffic class on RoCE. Set the same on all nodes. \
         auto keeps the system's.",
    ),
    Setting(
        "busy_poll",
        "TIME|off",
        "How long replication threads poll after the last record\n\n\
         Up to 1s; then they sleep. Polling lowers latency, and takes a core for each link.",
    ),
    Setting(
        "direct_io",
        "on|off",
        "Whether WAL writes bypass the page cache\n\n\
         It applies on ext4 and XFS, with fsync on. off costs CPU time, but recovery, the archive and lagging \
         ROs then read recent log from memory.",
    ),
    Setting(
        "feed_wal",
        "on|off",
        "Serve recent feed positions from the WAL, including removed entries\n\n\
         With off, a feed never has a removed entry, and reports a gap instead.",
    ),
    Setting(
        "disk_headroom",
        "SIZE|auto|off",
        "Space that appends leave free, so that a full disk can be emptied\n\n\
         Truncates, deletes and retention can use it. auto is what new checkpoints and a compaction need.",
    ),
    Setting(
        "scrub_every",
        "TIME|off",
        "Interval at which the node verifies and repairs its files\n\n\
         From 10ms to 30 days. A pass covers the log, checkpoints and history files. It also follows each \
         start, and reads 4MiB per second. In each pass, the RW downloads 1/30 of the offloaded history \
         files.",
    ),
    Setting(
        "evict_above",
        "SIZE|auto|off",
        "Memory for the entries below the heads; above it, the oldest move to history files\n\n\
         auto is half of what shards and heads leave of `memory_quota`. A size must be at least 64KiB, and is \
         capped at 3/4 of what they leave. A lower one shortens checkpoints and restarts, and sends more \
         scans to the disk. off writes no more history files and keeps all heads in memory, so memory_quota \
         limits the history. Eviction needs a data directory and log format 3.",
    ),
    Setting(
        "offload_above",
        "SIZE|off",
        "Disk space for history files; above it, the oldest are read from the archive\n\n\
         The node deletes them once the archive has them, which then holds their only copy. A new RO copies \
         no archived history file. 0 keeps none on the disk. off downloads the offloaded files again. A size \
         needs archive and a data directory.",
    ),
    Setting(
        "memory_quota",
        "SIZE|auto|off",
        "Memory for shards and entries; give all nodes the same\n\n\
         A size must be at least 64KiB. The RW also counts its uncommitted writes. `headwater status` shows \
         the usage, and docs/reference/configuration.md#memory-quota says what an entry, a shard and a client \
         take.\n\n\
         If eviction cannot keep the data below the quota, the RW rejects appends as overloaded; reads, \
         truncates and deletes still work. Commits that both append and remove entries may use a reserve of \
         1/32 of the quota (64KiB to 64MiB), or half of it if they add more than they free. At 1/8 above the \
         quota (with auto, at least 1/3), an RO stops replicating and serving strong reads. A node exits \
         during recovery only if its data exceeds the limits of the process; a lower quota never prevents a \
         start. off removes all of these bounds.\n\n\
         auto reads the cgroup limit, the rlimits and the RAM once, at start-up, and takes the one that \
         leaves the least room after the node's fixed needs. Under a cgroup limit, these are 40MiB and twice \
         `ring_bytes`; on an RO, set `ring_bytes` to the RW's. The quota is 3/4 of what remains after the \
         smallest budget for clients, and is logged as `memory quota`. Set a size if the node shares its host \
         or cgroup with other large processes.\n\n\
         With glibc, freed memory returns to the system within seconds, except for pages that still hold part \
         of an entry. If this fragmentation brings the process near its limit, the RW rejects appends early \
         and says so. A restart compacts the heap.",
    ),
    Setting(
        "etcd",
        "HOST[:PORT],...",
        "etcd endpoints; enables automatic failover\n\n\
         Each is HOST (port 2379) or [http[s]://][USER:PASSWORD@]HOST:PORT. A URL without a port means port \
         80 or 443. A single HOST without a port, TLS or credentials is also tried on port 80.\n\n\
         Credentials in one URL apply to all endpoints. In them, write a comma as %2C and a percent sign as \
         %25. Logs show only HOST:PORT. Prefer `etcd_password_file`, because other local users can read a \
         command line.",
    ),
    Setting(
        "etcd_ttl",
        "TIME",
        "TTL of the etcd leader lease, the same on all nodes\n\n\
         A lost RW is replaced after this time. If the commit mode waits for an RO, an RW whose process has \
         ended is replaced immediately.\n\n\
         From 1s to 5m. Keep it at least five times etcd's election timeout.",
    ),
    Setting(
        "etcd_user",
        "NAME",
        "etcd user, unless a URL in `etcd` names it\n\n\
         The user needs readwrite on the prefix /headwater/CLUSTER/. The node authenticates again \
         when etcd rejects its token.\n\n\
         While etcd has authentication disabled, the node logs a warning and connects anonymously. \
         Configure the nodes first, then run `etcdctl auth enable`.",
    ),
    Setting(
        "etcd_password_file",
        "FILE",
        "File with the etcd user's password\n\n\
         The node rereads this file and the three TLS files for etcd at each new connection, so \
         rotating them needs no restart.",
    ),
    Setting("etcd_tls_ca", "FILE", "Certificate authorities of etcd's servers (PEM); enables TLS to etcd"),
    Setting("etcd_tls_cert", "FILE", "Client certificate for etcd (PEM)"),
    Setting("etcd_tls_key", "FILE", "Private key of `etcd_tls_cert` (PEM)"),
];
