//! Picks the next RW among the nodes that promised (E4, F6).

use super::{Mode, Promise, Refusal, Survey};
use crate::NodeView;

/// The candidate, and whether it has every record that the others have committed.
pub(super) fn pick<'a>(
    survey: &Survey,
    promises: &'a [Promise],
    target: Option<&NodeView>,
    mode: Mode,
) -> Result<(&'a Promise, bool), Refusal> {
    // A rolled-back log can end in a later epoch, so trust comes first. On a tie the role goes to a voter, and
    // moves to another node unless the last RW is taking it back.
    let rank = |promise: &Promise| (survey.trusts(&promise.node), promise.position());
    let wins_tie = |promise: &Promise| promise.node.was_last_rw() == (mode == Mode::Resume);
    let best =
        promises.iter().max_by_key(|promise| (rank(promise), promise.node.keeps_log, wins_tie(promise)));
    let best = best.ok_or(Refusal::NoCandidate)?;
    let candidate = match target {
        Some(target) => {
            let promise = promises.iter().find(|promise| promise.node.address == target.address);
            promise.ok_or_else(|| Refusal::NoSuchNode(target.name.clone()))?
        }
        None => best,
    };
    let has_more = |other: &&Promise| !best.node.fsync_off && best.node.lacks_commits_of(&other.node);
    let fork = match promises.iter().find(has_more) {
        Some(other) => Some((best, other)),
        None => (survey.trusts(&best.node) && !survey.trusts(&candidate.node)).then_some((candidate, best)),
    };
    match fork {
        Some(_) if mode == Mode::Forced && target.is_some() => Ok((candidate, false)),
        Some((one, other)) => Err(Refusal::Forked(one.node.name.clone(), other.node.name.clone())),
        None if candidate.position() < best.position() => {
            let end = |promise: &Promise| (promise.node.name.clone(), promise.last.lsn);
            Err(Refusal::Behind { target: end(candidate), best: end(best) })
        }
        None => Ok((candidate, true)),
    }
}
