//! Turns a transaction into one atomic commit.

use std::collections::BTreeMap;

use headwater_node::pace;
use headwater_protocol::commit::{Commit, Condition, Operation, Outcome};
use headwater_protocol::limits::{COMMIT_PREFIXES_MAX, SHARD_NAME_BYTES_MAX};
use headwater_protocol::text::Name;
use headwater_protocol::{Consistency, Lsn};

use super::{Transaction, too_large};
use crate::catalog::Change;
use crate::error::{Cause, SqlError, sqlstate};
use crate::node::Node;
use crate::table::MARKERS;

/// How often a commit is rebuilt after concurrent changes that do not affect it.
const ATTEMPTS_MAX: usize = 100;

impl Transaction {
    /// Commits, or fails with nothing written; only 40003 leaves the outcome unknown. Returns a warning, if any.
    pub(crate) async fn commit(mut self, node: &mut Node) -> Result<Option<SqlError>, SqlError> {
        let result = self.try_commit(node).await;
        self.discard().await;
        result
    }

    async fn try_commit(&mut self, node: &mut Node) -> Result<Option<SqlError>, SqlError> {
        let has_ddl = self.changes.iter().any(|change| !matches!(change, Change::Use(_)));
        // Without writes, the transaction serializes at its snapshot.
        if self.pending.is_empty() && !has_ddl && !self.has_locks {
            return Ok(None);
        }
        if let Err(lost) = self.check_history(node) {
            // A node that has stepped down reports that instead, so that the client looks for the RW.
            return node.commit(Commit::new()).await.and(Err(lost));
        }
        self.charge(&node.account)?;
        let shared = has_ddl.then(|| node.shared.clone());
        let _ddl_lock = match &shared {
            Some(shared) => Some(node.lock_catalog(&shared.catalog).await?),
            None => None,
        };
        let mut warning = None;
        for _ in 0..ATTEMPTS_MAX {
            let stored = node.catalog_for_commit(has_ddl).await?;
            let catalog = self.catalog(stored.catalog.clone()).await?;
            let mut commit = self.read_conditions().await;
            let strict = commit.conditions.len();
            self.add_writes(&mut commit, warning.is_none()).await;
            commit.conditions.push(node.catalog.condition());
            if has_ddl {
                node.write_catalog(&stored, catalog, &mut commit).await?;
            }
            let can_omit_marker = is_first_write_with_marker(&commit);
            let bytes_max = node.shared.entry_bytes_max;
            let result = match commit.check(bytes_max) {
                Ok(()) => node.commit(commit).await,
                Err(_) => Err(too_large(bytes_max).cause(Cause::Unwritable)),
            };
            if has_ddl && result.as_ref().is_err_and(|error| error.code == sqlstate::OUT_OF_MEMORY) {
                node.truncate_catalog().await;
            }
            match result {
                Ok(Outcome::Committed { .. }) => return Ok(warning),
                Ok(Outcome::Conflict { condition, .. }) if (condition as usize) < strict => {
                    let read = self.read_conditions().await.conditions.swap_remove(condition as usize);
                    let what = if matches!(read, Condition::Version { .. }) {
                        "shard"
                    } else {
                        "a shard with the prefix"
                    };
                    return Err(SqlError::conflict(format_args!("{what} \"{}\"", Name(read.name()))));
                }
                Ok(outcome) => self.rebase(node, Consistency::AtLeast(outcome.lsn())).await?,
                // The entry alone may still fit.
                Err(error) if error.cause == Cause::Unwritable && can_omit_marker => {
                    warning = Some(SqlError::marker_not_stored(&error.message));
                }
                Err(error) => return Err(error),
            }
        }
        Err(SqlError::conflict("a shard that it deletes from"))
    }

    /// The conditions whose failure ends the transaction.
    async fn read_conditions(&self) -> Commit {
        let mut commit = Commit::new();
        let mut prefixes: BTreeMap<&str, Lsn> = BTreeMap::new();
        for (prefix, since) in
            self.listed.iter().chain(self.dropped.iter().map(|(prefix, since)| (prefix, since)))
        {
            if prefix.len() <= SHARD_NAME_BYTES_MAX {
                prefixes
                    .entry(prefix)
                    .and_modify(|earliest| *earliest = (*earliest).min(*since))
                    .or_insert(*since);
            }
        }
        // One stricter condition replaces too many.
        if prefixes.len() > COMMIT_PREFIXES_MAX {
            let common = prefixes
                .into_iter()
                .reduce(|(a, earliest), (b, since)| (common_prefix(a, b), earliest.min(since)));
            prefixes = common.into_iter().collect();
        }
        for (prefix, since) in prefixes {
            commit.conditions.push(Condition::PrefixUnchanged { prefix: prefix.into(), since });
        }
        // Under a snapshot all reads have one LSN, so a prefix's condition implies those of its shards.
        let is_implied =
            |name: &str| self.snapshot.is_some() && self.listed.keys().any(|prefix| name.starts_with(prefix));
        if self.validates() {
            for (shard, state) in &self.seen {
                if !is_implied(shard.as_str()) {
                    commit.conditions.push(Condition::Version { shard: shard.clone(), lsn: state.lsn() });
                }
                pace().await;
            }
        }
        commit
    }

    async fn add_writes(&self, commit: &mut Commit, with_markers: bool) {
        for (shard, pending) in &self.pending {
            if !self.validates() || !self.seen.contains_key(shard) {
                commit.conditions.push(pending.condition(shard));
            }
            if with_markers || !shard.as_str().starts_with(MARKERS) {
                pending.operations(shard, &mut commit.operations);
            }
            pace().await;
        }
    }

    /// Rereads the catalog and the written shards. Fails if the writes no longer fit.
    async fn rebase(&mut self, node: &mut Node, level: Consistency) -> Result<(), SqlError> {
        self.catalog(node.load_catalog(level).await?).await?;
        let shards: Vec<_> = self.pending.keys().cloned().collect();
        let (states, _) = node.states(&shards, level).await?;
        for ((shard, pending), state) in self.pending.iter_mut().zip(states) {
            if !pending.fits(state) {
                return Err(SqlError::conflict(format_args!("shard {}", Name(shard.as_str()))));
            }
            pending.stored = state;
            pace().await;
        }
        Ok(())
    }
}

/// Whether the commit only creates one shard and its marker.
fn is_first_write_with_marker(commit: &Commit) -> bool {
    let [Operation::Begin { shard: a, .. }, Operation::Begin { shard: b, .. }] = &*commit.operations else {
        return false;
    };
    [(a, b), (b, a)]
        .iter()
        .any(|(marker, shard)| marker.as_str().strip_prefix(MARKERS) == Some(shard.as_str()))
}

fn common_prefix<'a>(a: &'a str, b: &str) -> &'a str {
    &a[..a.chars().zip(b.chars()).take_while(|(a, b)| a == b).map(|(a, _)| a.len_utf8()).sum()]
}
