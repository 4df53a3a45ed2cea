//! How a feed's gap is reported.

use headwater_client::FeedGap;
use headwater_json::GapJson;
use headwater_protocol::text::Name;
use serde_json::json;

use crate::output::Output;

/// Names every shard that the gap lists.
pub(crate) fn message(gap: &FeedGap) -> String {
    let verb = if gap.is_certain { "were" } else { "may have been" };
    let named =
        gap.shards.iter().map(|(shard, last)| format!("shard {} up to seqno {last}", Name(shard.as_str())));
    let others = gap.shard_count.saturating_sub(gap.shards.len() as u64);
    let shards = Vec::from_iter(named.chain((others > 0).then(|| format!("and {others} more")))).join(", ");
    format!("entries {verb} truncated or deleted before the feed reached them: {shards}")
}

/// Reports a skipped gap on standard error.
pub(super) fn warn(out: Output, gap: &FeedGap) {
    out.diagnostic(
        &json!({ "gap": GapJson::from(gap) }),
        format_args!("warning: skipping a gap: {}", message(gap)),
    );
}

#[cfg(test)]
mod tests {
    use headwater_client::{Seqno, ShardName};

    use super::*;

    #[test]
    fn the_message_counts_the_unlisted_shards() {
        let mut gap = FeedGap::default();
        (gap.shards, gap.shard_count) = (vec![(ShardName::new("a").unwrap(), Seqno::ZERO)], 3);
        let text = message(&gap);
        assert!(
            text.starts_with("entries may have been") && text.ends_with("shard a up to seqno 0, and 2 more"),
            "{text}"
        );
    }
}
