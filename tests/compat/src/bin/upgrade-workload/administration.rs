//! The documented calls that inspect or change a whole cluster.

use headwater_client::{Client, Promotion};

use crate::Fallible;

pub(crate) async fn inspect(client: &Client) -> Fallible {
    let statuses = client.status().await;
    assert!(statuses.iter().any(|(_, status)| status.as_ref().is_ok_and(|status| status.shards > 0)));
    let reports = client.reports().await;
    assert!(reports.iter().any(|(_, report)| report.as_ref().is_ok_and(|report| report.shards > 0)));
    Ok(())
}

#[expect(dead_code, reason = "these calls would disturb an upgrade, so they only have to compile")]
async fn change(client: &Client) -> Fallible {
    let report =
        client.promote_with_report(&Promotion { to: Some("b".into()), ..Promotion::default() }).await?;
    assert!(!report.may_have_lost_writes);
    client.forget("a").await?;
    client.erase().await?;
    client.confirm_clock().await?;
    Ok(())
}
