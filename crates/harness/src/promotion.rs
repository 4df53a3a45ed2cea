//! Promotions in tests. Each is one call: a test neither repeats nor escalates it.

use headwater_client::{Promoted, Promotion, PromotionError};
use headwater_protocol::Epoch;

use crate::history::Client;

/// The RW after a promotion.
#[derive(Debug)]
pub struct Next {
    /// Its name.
    pub name: String,
    /// Its epoch.
    pub epoch: Epoch,
    /// The promotion's result. Always present.
    pub told: Option<Promoted>,
}

impl Next {
    /// The promotion's result.
    pub fn result(&self) -> &Promoted {
        self.told.as_ref().expect("`promote` always sets it")
    }
}

/// Promotes a node. Panics if that fails.
pub async fn promote(client: &Client, promotion: &Promotion) -> Next {
    let told =
        client.promote(promotion).await.unwrap_or_else(|error| panic!("{promotion:?} failed: {error}"));
    Next { name: told.name.clone(), epoch: told.epoch, told: Some(told) }
}

/// Switches over to the node named `to`. Panics unless that is lossless.
pub async fn hand_over(client: &Client, to: &str) -> Next {
    let next =
        promote(client, &Promotion { to: Some(to.into()), in_order: true, ..Promotion::default() }).await;
    assert!(next.result().whole, "{next:?}");
    next
}

/// Panics unless the promotion fails with an expected error.
pub async fn assert_not_promoted(
    client: &Client,
    promotion: &Promotion,
    is_expected: impl Fn(&PromotionError) -> bool,
) {
    let error = client.promote(promotion).await.expect_err("the promotion must be refused");
    assert!(is_expected(&error), "refused for another reason: {error}");
}
