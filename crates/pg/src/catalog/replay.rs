//! Applies a transaction's changes to the committed catalog, without repeating them for every statement.

use std::sync::{Arc, Weak};

use headwater_node::pace;

use super::{Catalog, Change};

/// A rollback repeats fewer changes than this.
const CHECKPOINT_CHANGES: usize = 64;

/// Cached results of applying a list of changes. The list may only grow, unless [`Replay::truncate`] is called.
#[derive(Default)]
pub(crate) struct Replay {
    /// Weak, so that an idle transaction does not keep an old catalog in memory.
    base: Weak<Catalog>,
    /// A number of changes and their result, which is `None` while it is `base`. All but the last are checkpoints.
    results: Vec<(usize, Option<Arc<Catalog>>)>,
}

impl Replay {
    /// `base` with the changes; `None` if one does not fit.
    pub(crate) async fn on(&mut self, base: Arc<Catalog>, changes: &[Change]) -> Option<Arc<Catalog>> {
        if changes.is_empty() {
            return Some(base);
        }
        if self.base.as_ptr() != Arc::as_ptr(&base) {
            *self = Replay { base: Arc::downgrade(&base), results: Vec::new() };
        }
        let (applied, result) = self.results.last().cloned().unwrap_or_default();
        let mut catalog = result.unwrap_or_else(|| base.clone());
        for (index, change) in changes.iter().enumerate().skip(applied) {
            catalog.apply(change)?;
            self.results.pop_if(|(applied, _)| !applied.is_multiple_of(CHECKPOINT_CHANGES));
            self.results.push((index + 1, (!Arc::ptr_eq(&catalog, &base)).then(|| catalog.clone())));
            pace().await;
        }
        Some(catalog)
    }

    /// Forgets all but the first `changes`.
    pub(crate) fn truncate(&mut self, changes: usize) {
        self.results.truncate(self.results.partition_point(|(applied, _)| *applied <= changes));
    }
}
