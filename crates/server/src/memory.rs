//! Sets up the process's memory budget.

use headwater_node::memory::{Limits, Memory, Needs, Plan, Quota};
use headwater_wal::layers;
use tracing::{info, warn};

use crate::config::Config;

/// The budget for these settings and limits. Logs it.
pub(crate) fn budget(config: &Config, limits: &Limits) -> Memory {
    let has_archive = config.common.archive().is_some();
    let needs = Needs::new(config.rw.ring_bytes(), config.rw.entry_bytes_max() as u64, has_archive);
    let needs = config.common.session_threads.map_or(needs, |threads| needs.with_threads(threads.get()));
    let plan = Plan::new(config.memory_quota, limits, &needs);
    if let Some(source) = &plan.source {
        info!(bytes = plan.quota, source, "memory quota");
    }
    if let Some(why) = &plan.warning {
        warn!(why, "the memory quota may not prevent an abort");
    }
    Memory::new(plan)
}

/// When the node evicts entries and offloads files.
pub(crate) fn eviction(config: &Config, memory: &Memory) -> layers::Limits {
    let limits = match config.evict_above {
        Quota::Off => layers::Limits::without_eviction(memory.plan().quota),
        Quota::Bytes(bytes) => layers::Limits::new(memory.plan().quota, Some(bytes)),
        _ => layers::Limits::new(memory.plan().quota, None),
    };
    limits.offloading(config.offload_above)
}
