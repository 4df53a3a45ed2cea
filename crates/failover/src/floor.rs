//! With `local`, no quorum shows that a node is outdated. So the RW records a *floor* in etcd: a committed position that
//! a node needs in order to be elected (F22).
//!
//! It raises the floor only to exclude a member. A cluster whose members keep up, or stay down, creates no etcd revisions.

use std::time::Duration;

use headwater_protocol::Lsn;

/// The interval between two checks. A member is outdated if it lacks what was committed at the previous one.
pub const INTERVAL: Duration = Duration::from_secs(1);

/// Whether the RW raises the `recorded` floor of its epoch to `due`, the commit LSN at the previous check.
///
/// `members` has a lower and an upper bound for the end of each member's log, were it to restart.
pub fn must_raise(recorded: Option<Lsn>, due: Lsn, members: &[(Lsn, Lsn)]) -> bool {
    recorded
        .is_none_or(|floor| floor < due && members.iter().any(|(least, most)| *least < due && *most >= floor))
}
