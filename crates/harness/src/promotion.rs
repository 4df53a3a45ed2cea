//! Having another node reign, also on a busy machine: there a node may not answer in time who it is, or not have its pledge on disk in time, and a
//! promotion comes to nothing that is right otherwise.

use std::time::Instant;

use headwater_client::{ClientError, Promoted, Promotion, PromotionError};
use headwater_protocol::Epoch;
use headwater_protocol::status::{NodeStatus, Role};

use crate::cluster::{PATIENCE, POLL_INTERVAL, eventually};
use crate::history::Client;

/// Who reigns after a promotion.
#[derive(Debug)]
pub struct Next {
    /// The node's name.
    pub name: String,
    /// The epoch that it reigns.
    pub epoch: Epoch,
    /// What whoever promoted it was told; none if that answer was lost, or if it took force because the RW had stood down for a try that failed.
    pub told: Option<Promoted>,
}

/// Has another node reign. Tries until one does, and panics after [`PATIENCE`].
pub async fn promote(client: &Client, promotion: &Promotion) -> Next {
    let known = async || statuses(client).await.iter().map(|status| status.epoch).max();
    let before = eventually("a node says which epoch it is", known).await;
    let began = Instant::now();
    let forced = Promotion { force: true, in_order: false, ..promotion.clone() };
    let mut has_stood_down = false;
    loop {
        let error = match client.promote(if has_stood_down { &forced } else { promotion }).await {
            Ok(told) => {
                let (name, epoch) = (told.name.clone(), told.epoch);
                return Next { name, epoch, told: (!has_stood_down).then_some(told) };
            }
            Err(error) => error,
        };
        assert!(began.elapsed() < PATIENCE, "nobody is promoted within {PATIENCE:?}: {error}");
        let is_nobody_there = async || {
            let answers = client.status().await;
            answers.iter().all(|(_, status)| status.as_ref().is_ok_and(|status| status.role == Role::Ro))
        };
        has_stood_down |= match error {
            PromotionError::Unfinished(_) => true,
            // What the RW answered when it stood down was lost.
            PromotionError::Client(ClientError::NoRw { .. }) => is_nobody_there().await,
            _ => false,
        };
        // It may have happened all the same: then another try would have yet another node reign, or find none that could.
        let is_wanted = |rw: &NodeStatus| promotion.to.as_ref().is_none_or(|to| *to == rw.name);
        let is_next = |status: &NodeStatus| status.role == Role::Rw && status.epoch >= before.next_term();
        let mut next = statuses(client).await.into_iter().filter(is_next);
        if let Some(rw) = next.find(is_wanted) {
            return Next { name: rw.name, epoch: rw.epoch, told: None };
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Has the RW hand over to the node of that name.
pub async fn hand_over(client: &Client, to: &str) -> Next {
    promote(client, &Promotion { to: Some(to.into()), in_order: true, ..Promotion::default() }).await
}

/// Tries until nobody is promoted for the reason that is expected. Panics if somebody is, and after [`PATIENCE`].
pub async fn assert_not_promoted(
    client: &Client,
    promotion: &Promotion,
    is_expected: impl Fn(&PromotionError) -> bool,
) {
    let began = Instant::now();
    loop {
        let refused = client.promote(promotion).await.expect_err("nobody is to be promoted");
        if is_expected(&refused) {
            return;
        }
        assert!(began.elapsed() < PATIENCE, "not for this reason: {refused}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn statuses(client: &Client) -> Vec<NodeStatus> {
    client.status().await.into_iter().filter_map(|(_, status)| status.ok()).collect()
}
