//! Checks the entry metadata that reads and watches reported.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::model::Model;
use super::{Call, Rule, Violation, What};

/// Returns the first violation.
pub(super) fn check(model: &Model, calls: &[Arc<Call>]) -> Option<Violation> {
    let mut reports = calls.iter().filter_map(|call| {
        let What::Meta { shard, seqno, meta } = &call.what else { return None };
        // Other rules report an entry that no commit wrote.
        Some((call, model.origin(shard, *seqno)?, *meta))
    });
    let first_with_meta = reports.clone().filter_map(|(_, (lsn, _), meta)| meta.and(Some(lsn))).min();
    let mut times = BTreeMap::new();
    reports.find_map(|(call, (lsn, step), meta)| {
        let why = match meta {
            None => {
                let first = first_with_meta.filter(|first| *first <= lsn)?;
                format!("the entry is from LSN {lsn}, and one from LSN {first} has metadata")
            }
            Some(meta) if (meta.lsn, meta.step) != (lsn, step) => {
                format!("the entry is step {step} at LSN {lsn}")
            }
            Some(meta) => {
                let time = times.insert(lsn, meta.time_ms).filter(|time| *time != meta.time_ms)?;
                format!("the time of its commit was reported as {time}")
            }
        };
        Some(call.violates(Rule::Meta, why))
    })
}
