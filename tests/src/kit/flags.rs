//! Node settings that several topics use.

/// A flag without its dashes, and its value.
pub type Flag<'a> = (&'static str, &'a str);

/// Enables the HTTP listener.
pub const HTTP: Flag = ("http-listen", "127.0.0.1:0");

/// Enables the HTTP listener and its data API.
pub const API: [Flag; 2] = [HTTP, ("http-api", "on")];

/// Enables the PostgreSQL listener.
pub const PG_LISTEN: Flag = ("pg-listen", "127.0.0.1:0");

/// RW settings under which neither the epoch lease nor a read lease expires on a busy machine.
pub const LONG_LEASES: [Flag; 2] = [("lease", "30s"), ("read-lease-duration", "10s")];

/// RW settings for entries of up to 1 MiB. Records that span several segments could outrun their preallocation.
pub const LARGE_ENTRIES: [Flag; 3] =
    [("entry-bytes-max", "1MiB"), ("ring-bytes", "16MiB"), ("segment-bytes", "16MiB")];

/// Makes feeds read every position from the state, as they do for positions before the WAL.
pub const STATE_ONLY: Flag = ("feed-wal", "off");

/// Enforces retention policies almost at once.
pub const FREQUENT_RETENTION: Flag = ("retention-every", "20ms");
