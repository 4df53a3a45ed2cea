//! "Resume retention" and "Check the clock for retention" in docs/operations/runbooks.md.

use super::data::OLD;
use super::hosts::Hosts;
use super::section::Section;
use super::site::{ALL, Site};

const DAY: i64 = 86_400;
/// The shard whose entries are kept for a day.
const AGING: &str = "orders/aging";

fn clock_runbook() -> Section {
    Section::new("runbooks.md", "Check the clock for retention")
}

/// Waits until a policy has removed all entries of the shard but its head.
async fn until_only_the_head_is_left(site: &mut Site, shard: &'static str) {
    let entries = site.data.shards.get_mut(shard).unwrap();
    entries.drain(..entries.len() - 1);
    let head = entries[0].clone();
    site.write_file("head", &head).await;
    site.until_succeeds(&format!("headwater scan {shard} --raw | cmp - head")).await;
}

/// Checks that a complete pass leaves the entries in place.
async fn assert_nothing_expires(site: &mut Site) {
    let mut first = None;
    site.until("the RW has completed a pass", |status| {
        let passes = status.rw()?.retention.as_ref()?.passes;
        (passes > *first.get_or_insert(passes) + 1).then_some(())
    })
    .await;
    assert_eq!(site.run(&format!("headwater scan {AGING} --raw")).await, site.data.shards[AGING].concat());
}

async fn until_in_doubt(site: &mut Site) {
    site.until_problem(clock_runbook().code("retention-clock")).await;
    assert_nothing_expires(site).await;
}

/// Waits until the only problem is the warning that lasts for 15 minutes after a jump.
async fn until_only_the_jump_is_reported(site: &mut Site) {
    let jumped = clock_runbook().code("clock-jumped");
    site.until("the clock is trusted", |status| {
        let retention = status.rw()?.retention.as_ref()?;
        let is_trusted = retention.passes > 0 && retention.clock_doubt.is_none();
        (is_trusted && status.problems.iter().all(|found| found["problem"] == jumped)).then_some(())
    })
    .await;
    assert_nothing_expires(site).await;
}

async fn retention_is_turned_on_again(site: &mut Site) {
    let section = Section::new("runbooks.md", "Resume retention");
    site.run(&format!("headwater retention set {OLD} --max-entries 1")).await;
    site.until_problem(section.code("retention-unenforced")).await;
    let policies = site.run(section.code("headwater retention list")).await;
    assert!(policies.contains(OLD) && policies.contains("not enforced"), "{policies}");
    site.assert_data().await;
    site.nodes.iter_mut().for_each(|node| node.unset(section.code("retention_every")));
    site.restart_each().await;
    until_only_the_head_is_left(site, OLD).await;
    site.assert_healthy().await;
}

async fn a_wrong_clock_is_corrected(site: &mut Site, hosts: &Hosts) {
    let rw = site.rw().await;
    hosts[rw].set_clock_off_by(2 * DAY);
    until_in_doubt(site).await;
    hosts[rw].set_clock_off_by(0);
    until_only_the_jump_is_reported(site).await;
}

async fn an_rw_with_a_wrong_clock_is_replaced(site: &mut Site, hosts: &Hosts) {
    let rw = site.rw().await;
    hosts[rw].set_clock_off_by(2 * DAY);
    until_in_doubt(site).await;
    site.append().await;
    site.run(clock_runbook().code("headwater switchover")).await;
    until_only_the_jump_is_reported(site).await;
    hosts[rw].set_clock_off_by(0);
    // A change of RW ends the warning, which the test cannot wait for.
    site.run("headwater switchover").await;
    site.assert_recovered().await;
}

async fn a_missing_member_is_started(site: &mut Site, hosts: &Hosts) {
    let [_, wrong, missing] = site.voters().await;
    hosts[wrong].set_clock_off_by(2 * DAY);
    hosts[missing].set_clock_off_by(2 * DAY);
    site.until_problem("retention-clock").await;
    site.stop(missing).await;
    hosts[missing].set_clock_off_by(0);
    until_in_doubt(site).await;
    site.start(&[missing]).await;
    site.assert_healthy().await;
    hosts[wrong].set_clock_off_by(0);
}

async fn a_right_clock_is_confirmed(site: &mut Site, hosts: &Hosts) {
    let [_, ros @ ..] = site.voters().await;
    ros.iter().for_each(|&ro| hosts[ro].set_clock_off_by(2 * DAY));
    site.until_problem("retention-clock").await;
    let confirmed = site.json(clock_runbook().code("headwater retention confirm-clock")).await;
    assert_eq!(confirmed["was_waiting"], true);
    assert_nothing_expires(site).await;
    site.assert_healthy().await;
    ros.iter().for_each(|&ro| hosts[ro].set_clock_off_by(0));
}

/// Shows that the age limit is in force again: it counts a downtime on which all clocks agree.
async fn entries_expire_after_a_downtime(site: &mut Site, hosts: &Hosts) {
    site.stop_all().await;
    ALL.iter().for_each(|&node| hosts[node].set_clock_off_by(10 * DAY));
    site.start(&ALL).await;
    until_only_the_head_is_left(site, AGING).await;
    site.assert_recovered().await;
}

#[tokio::test]
async fn retention_resumes_and_clocks_are_corrected_or_confirmed() {
    let Some(mut site) = Site::open(&[("retention_every", "off")]).await else { return };
    let hosts = site.faulty_hosts();
    retention_is_turned_on_again(&mut site).await;

    for entry in ["first", "second", "third"] {
        site.run(&format!("headwater append {AGING} {entry}")).await;
        site.data.shards.entry(AGING).or_default().push(entry.into());
    }
    site.run(&format!("headwater retention set {AGING} --max-age 1d")).await;
    a_wrong_clock_is_corrected(&mut site, &hosts).await;
    an_rw_with_a_wrong_clock_is_replaced(&mut site, &hosts).await;
    a_missing_member_is_started(&mut site, &hosts).await;
    a_right_clock_is_confirmed(&mut site, &hosts).await;
    entries_expire_after_a_downtime(&mut site, &hosts).await;
}
