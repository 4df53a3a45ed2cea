//! Closes the connections of a user that was removed or has lost permissions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use headwater_protocol::text::Name;
use parking_lot::Mutex;
use tracing::info;

use crate::{Principal, Users};

type Close = Box<dyn FnOnce() + Send>;

/// The permissions with which a connection was opened. They are checked for as long as this exists.
pub struct Access {
    principal: Principal,
    replicates: bool,
    has_lost_shards: AtomicBool,
    /// `None` once it is revoked.
    on_revoke: Mutex<Option<Vec<Close>>>,
}

/// Invariant: each access was checked against the users of `generation`, or against later ones.
#[derive(Default)]
pub(crate) struct Tracked {
    open: Vec<Weak<Access>>,
    generation: u64,
    /// The accesses that failed the last check.
    outdated: Vec<Weak<Access>>,
}

impl Access {
    /// Calls `close` when the access is revoked; at once if it already is.
    pub fn on_revoke(&self, close: impl FnOnce() + Send + 'static) {
        if let Some(waiting) = &mut *self.on_revoke.lock() {
            return waiting.push(Box::new(close));
        }
        close();
    }

    /// Whether it was revoked because some of its shards became inaccessible.
    pub fn has_lost_shards(&self) -> bool {
        self.has_lost_shards.load(Ordering::Relaxed)
    }

    /// The user's current permissions, if they include all the shards.
    fn with_same_shards(&self, users: &Users) -> Option<Principal> {
        let now = users.principal(&self.principal.name)?;
        self.principal.prefixes.iter().all(|prefix| now.can_access(prefix.as_bytes())).then_some(now)
    }

    fn is_granted(&self, users: &Users) -> bool {
        self.with_same_shards(users)
            .is_some_and(|now| now.role >= self.principal.role && (!self.replicates || now.may_embed()))
    }

    fn revoke_unless_granted(&self, users: &Users) {
        if self.is_granted(users) {
            return;
        }
        self.has_lost_shards.store(self.with_same_shards(users).is_none(), Ordering::Relaxed);
        let Some(waiting) = self.on_revoke.lock().take() else { return };
        info!(user = %Name(&self.principal.name), "access revoked; closing a connection");
        waiting.into_iter().for_each(|close| close());
    }
}

impl Users {
    /// Tracks an authenticated connection. `replicates` says whether it receives the log.
    pub fn track(&self, principal: &Principal, replicates: bool) -> Arc<Access> {
        let on_revoke = Mutex::new(Some(Vec::new()));
        let access = Arc::new(Access {
            principal: principal.clone(),
            replicates,
            has_lost_shards: false.into(),
            on_revoke,
        });
        {
            let open = &mut self.tracked.lock().open;
            if open.len() == open.capacity() {
                open.retain(|access| access.strong_count() > 0);
                open.reserve(open.len());
            }
            open.push(Arc::downgrade(&access));
        }
        // The users may have changed during the authentication.
        access.revoke_unless_granted(self);
        access
    }

    /// Reloads the users if they have changed, and revokes each access that fails both this check and the
    /// previous one. One failure is not enough, because a file that is rewritten in place is briefly empty.
    /// This call can block.
    pub fn revoke_outdated(&self) {
        let (generation, mut tracked) = (self.generation(), self.tracked.lock());
        let has_changed = std::mem::replace(&mut tracked.generation, generation) != generation;
        let mut open = if has_changed { tracked.open.clone() } else { Vec::new() };
        let outdated = std::mem::take(&mut tracked.outdated);
        drop(tracked);
        outdated.iter().filter_map(Weak::upgrade).for_each(|access| access.revoke_unless_granted(self));
        open.retain(|access| access.upgrade().is_some_and(|access| !access.is_granted(self)));
        self.tracked.lock().outdated = open;
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, thread};

    use super::*;
    use crate::watched::POLL_INTERVAL;
    use crate::{Role, User};

    #[test]
    fn a_users_file_that_is_empty_at_one_check_revokes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (list, secret) = (dir.path().join("users"), dir.path().join("secret"));
        let user = User::new(Role::Reader, "", "s");
        let listed = user.entry("ann");
        fs::write(&secret, "a cluster secret that is long enough").unwrap();
        fs::write(&list, &listed).unwrap();
        let users = Users::open(Some(&list), &secret).unwrap();
        let access = users.track(&user.principal("ann"), false);
        for (contents, is_revoked) in [("", false), (&listed, false), ("", false), ("", true)] {
            fs::write(&list, contents).unwrap();
            thread::sleep(POLL_INTERVAL);
            users.revoke_outdated();
            assert_eq!(access.on_revoke.lock().is_none(), is_revoked);
        }
    }
}
