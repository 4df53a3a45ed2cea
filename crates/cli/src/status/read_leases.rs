//! The table of read leases.

use std::time::Duration;

use comfy_table::Cell;
use headwater_protocol::status::{NodeStatus, ReadLeaseGrants, ReadLeaseState};
use headwater_protocol::text::Name;

use crate::output::{Output, Verdict};
use crate::units;

/// One row per node; none if the cluster does not use read leases.
pub(super) fn table(out: Output, nodes: &[&NodeStatus]) -> Option<String> {
    if !nodes.iter().any(|node| uses_leases(node)) {
        return None;
    }
    let mut table = out.table(["node", "read lease"], &[]);
    for node in nodes {
        let cell = match (&node.read_lease_grants, &node.read_lease) {
            (Some(grants), _) => Cell::new(describe_grants(node, grants)),
            (None, Some(lease)) => {
                let (verdict, meaning) = describe_state(lease.state);
                out.verdict(verdict, format!("{}: {meaning}", lease.state.name()))
            }
            (None, None) => continue,
        };
        table.add_row([Cell::new(Name(&node.name)), cell]);
    }
    Some(table.to_string())
}

fn uses_leases(node: &NodeStatus) -> bool {
    let has_granted =
        |rw: &ReadLeaseGrants| !rw.holders.is_empty() || rw.suspensions > 0 || rw.expirations > 0;
    node.read_lease.as_ref().is_some_and(|lease| lease.state != ReadLeaseState::Off)
        || node.read_lease_grants.as_ref().is_some_and(has_granted)
}

fn describe_grants(rw: &NodeStatus, grants: &ReadLeaseGrants) -> String {
    // Embedded replicas have their own table. They can be many, and can have an RO's name.
    let peers = || rw.embedded.iter().flat_map(|embedded| &embedded.replicas).map(|replica| &replica.peer);
    let (embedded, ros): (Vec<_>, Vec<_>) =
        grants.holders.iter().partition(|holder| peers().any(|peer| *peer == holder.address));
    let mut names: Vec<_> = ros.iter().map(|holder| Name(&holder.name).to_string()).collect();
    if !embedded.is_empty() {
        names.push(units::of(embedded.len() as u64, "embedded replica", "embedded replicas"));
    }
    let holders =
        if names.is_empty() { "no holders".into() } else { format!("commits wait for {}", names.join(", ")) };
    format!(
        "{holders}; duration {}, {}, {}",
        humantime::format_duration(Duration::from_millis(grants.duration_ms)),
        units::of(grants.suspensions, "suspension", "suspensions"),
        units::of(grants.expirations, "expiration", "expirations"),
    )
}

fn describe_state(state: ReadLeaseState) -> (Verdict, &'static str) {
    match state {
        ReadLeaseState::Off => (Verdict::Ok, "strong reads fetch timestamps"),
        ReadLeaseState::Held => (Verdict::Ok, "serves strong reads locally"),
        ReadLeaseState::Unneeded => (Verdict::Ok, "the link uses shared memory"),
        ReadLeaseState::Waiting => (Verdict::Warn, "fetches until the RW grants a lease"),
        ReadLeaseState::Suspended => (Verdict::Warn, "delayed commits; fetches until it may rejoin"),
        ReadLeaseState::Unsupported => (Verdict::Warn, "fetches, because the RW grants it no lease"),
        _ => (Verdict::Warn, "upgrade this command to see the state"),
    }
}
