//! Drives a promotion. `headwater_failover::promotion` makes the decisions; this module sends the requests.

mod command;
mod control_plane;
mod down;
mod error;
mod report;
mod steps;

use headwater_failover::promotion::{Mode, Request};
use headwater_protocol::Epoch;

use crate::{Client, ClientError, member_address, no_route};
pub use command::run_promotion;
pub use control_plane::ControlPlane;
pub use down::check_down;
pub use error::PromotionError;
pub use report::Promoted;

/// Which node to promote, and at what risk. If several flags are set, `in_order` applies first, then `force`.
#[derive(Clone, Debug, Default)]
pub struct Promotion {
    /// The node's name, address or id; the most up-to-date RO if `None`.
    pub to: Option<String>,
    /// Continue without a quorum, and even if the RW may be alive. Acknowledged writes may be lost.
    pub force: bool,
    /// A coordination service guarantees that the RW can no longer acknowledge writes.
    pub rw_is_fenced: bool,
    /// An epoch that has started. The new one is later, even if no reachable node knows this one.
    pub after: Epoch,
    /// A switchover: continue only if the RW steps down and the new one has its whole log.
    pub in_order: bool,
}

impl Promotion {
    fn request(&self) -> Request {
        let mode = match self {
            Promotion { in_order: true, .. } => Mode::Switchover,
            Promotion { force: true, .. } => Mode::Forced,
            Promotion { rw_is_fenced: true, .. } => Mode::Election,
            _ => Mode::Failover,
        };
        Request::new(mode, self.to.clone(), self.after)
    }
}

impl Client {
    /// Makes an RO the RW. Of several concurrent calls, one succeeds.
    ///
    /// If the target cannot take over after the RW has stepped down, the previous RW is promoted again and the
    /// result is [`PromotionError::Unfinished`]. It also takes its role back if this future is dropped.
    pub async fn promote(&self, promotion: &Promotion) -> Result<Promoted, PromotionError> {
        let mut result = run_promotion(self, &promotion.request()).await;
        // The target may be another spelling of a member's address. Resolving it first would delay every promotion.
        if let (Err(PromotionError::NoSuchNode(_)), Some(target)) = (&result, &promotion.to) {
            let nodes = Vec::from_iter(self.status().await.into_iter().filter_map(|(_, status)| status.ok()));
            if let to @ Some(_) = member_address::advertised(target, &nodes).await {
                result = run_promotion(self, &Promotion { to, ..promotion.clone() }.request()).await;
            }
        }
        if let Err(error) = &result
            && let Some(no_route) = self.lacks_route(error).await
        {
            return Err(no_route.into());
        }
        let (report, address) = match result {
            Err(PromotionError::Client(ClientError::NoRw { .. })) => return Err(self.no_rw().into()),
            result => result?,
        };
        // Use the address at which the promotion reached the new RW: the advertised one may be unreachable from here.
        self.nodes().follow_hint(&address);
        Ok(report)
    }

    /// The real cause if `error` blames members that only this client cannot reach. Its advice, such as `--force`, would
    /// then harm a working cluster.
    async fn lacks_route(&self, error: &PromotionError) -> Option<ClientError> {
        let target = match error {
            PromotionError::NoSuchNode(target) => Some(target),
            PromotionError::NoCandidate
            | PromotionError::MayBeAlive { .. }
            | PromotionError::TooFewPledges { .. }
            | PromotionError::NobodyFollows { .. }
            | PromotionError::Client(ClientError::NoRw { .. }) => None,
            _ => return None,
        };
        let reports = self.status().await;
        let mut members = reports.iter().flat_map(|(_, report)| report).flat_map(|node| &node.members.nodes);
        let is_member = |target: &String| {
            members.any(|member| [&member.name, &member.address, &member.node.to_string()].contains(&target))
        };
        target.is_none_or(is_member).then(|| no_route::error(&reports))?
    }

    /// The same as [`Client::promote`].
    pub async fn promote_with_report(&self, promotion: &Promotion) -> Result<Promoted, PromotionError> {
        self.promote(promotion).await
    }
}

#[cfg(test)]
mod tests;
