//! Keeps the [`ChangeIndex`](crate::change_index::ChangeIndex) in step with the names, and lists what it finds (C5).

use std::cmp::Ordering;
use std::ops::Bound::Included;

use headwater_protocol::{Lsn, ShardName};

use super::{Changing, ShardLog, Snapshot};
use crate::change_index::Wanted;
use crate::names::{Names, first_of_page};

/// Some whole blocks of names.
pub struct Blocks {
    /// The names of their shards and tombstones, in order.
    pub names: Vec<ShardName>,
    /// Where the following block starts, if there is one.
    pub end: Option<String>,
}

impl ShardLog {
    #[inline]
    pub(super) fn count_names(&self, names: &Names) -> usize {
        names.count(&self.packed.read())
    }

    /// Call it after anything that may have added or removed `name`, with the earlier [count](ShardLog::count_names).
    pub(super) fn index_name(
        &self,
        name: &ShardName,
        before: usize,
        names: &Names,
        change: &mut Changing<'_>,
    ) {
        let packed = self.packed.read();
        match names.count(&packed).cmp(&before) {
            Ordering::Greater => change.index.add(name.as_str(), |span| names.within(&packed, span)),
            Ordering::Less => change.index.remove(name.as_str()),
            Ordering::Equal => {}
        }
    }

    /// Makes [`ShardLog::take_due`] find each of these names from its time on. The caller chooses the unit of time.
    pub fn schedule(&self, names: &[(ShardName, u64)]) {
        for slice in names.chunks(256) {
            let mut index = self.changing.write();
            slice.iter().for_each(|(name, due)| index.schedule(name.as_str(), *due));
        }
    }

    /// The next wanted blocks that can have names with `prefix`, from the one that has `first`, until they have `count` names.
    ///
    /// It clears their schedule. The caller must [`schedule`](ShardLog::schedule) each of their names again that needs it, whatever its prefix.
    pub fn take_due(&self, prefix: &str, first: &str, wanted: Wanted, count: usize) -> Option<Blocks> {
        let mut spans: Vec<(String, Option<String>)> = Vec::new();
        let mut index = self.changing.write();
        let mut total = 0;
        for span in index.find(prefix, first, wanted) {
            spans.push((span.start.into(), span.end.map(String::from)));
            total += span.names;
            if total >= count {
                break;
            }
        }
        spans.iter().for_each(|(start, _)| index.unschedule(start));
        drop(index);
        let names = self.names.read();
        let packed = self.packed.read();
        let mut page = Vec::with_capacity(total);
        for (start, end) in &spans {
            let is_inside = |name: &ShardName| end.as_deref().is_none_or(|end| name.as_str() < end);
            page.extend(names.starting_at(&packed, Included(start), true).take_while(is_inside));
        }
        Some(Blocks { names: page, end: spans.pop()?.1 })
    }
}

impl Snapshot<'_> {
    /// The next sorted names that have `prefix`, follow `after`, and may have changed at or after `from`, including those of
    /// tombstones. It ends with the block in which it reaches `count`, and then says that there may be more.
    pub fn changed_names(
        &self,
        prefix: &str,
        after: Option<&str>,
        from: Lsn,
        count: usize,
    ) -> (Vec<ShardName>, bool) {
        let packed = self.states.log.packed.read();
        let lowest = after.unwrap_or_default().max(prefix);
        let mut page = Vec::new();
        for span in self.index.find(prefix, lowest, Wanted::changed_from(from)) {
            let first = if span.start > lowest { Included(span.start) } else { first_of_page(prefix, after) };
            let names = self.names.starting_at(&packed, first, true);
            page.extend(
                names.take_while(|name| name.as_str().starts_with(prefix) && span.ends_after(name.as_str())),
            );
            if page.len() >= count {
                return (page, true);
            }
        }
        (page, false)
    }
}
