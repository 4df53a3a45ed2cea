//! Carries out a plan, one link at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::time::Instant;

use benches::system::{Failure, Route};
use headwater_harness::cluster::rdma_addresses;
use tempfile::TempDir;

use crate::clients::Clients;
use crate::matrix::{Cell, Contender, Link, name};
use crate::plan::Plan;
use crate::results::Line;
use crate::servers::Servers;
use crate::{outage, verbs};

pub(crate) async fn all(plan: &Plan, raw: &mut File) -> Result<(), Failure> {
    let began = Instant::now();
    for link in plan.links() {
        eprintln!("{:3} s: link {}", began.elapsed().as_secs(), name(link));
        if link == Link::Verbs && rdma_addresses().is_none() {
            verbs::in_soft_roce(plan, raw)?;
            continue;
        }
        if link.is_tcp() {
            let (p50, p99) = Route::measure(link.added())?;
            Line::RoundTrip { link, p50_us: p50.as_secs_f64() * 1e6, p99_us: p99.as_secs_f64() * 1e6 }
                .write(raw)?;
        }
        let (outages, cells): (Vec<_>, Vec<_>) =
            plan.cells(link).into_iter().partition(|cell| cell.workload.is_outage());
        compare(plan, link, &cells, raw).await?;
        for cell in outages {
            for (round, contender) in plan.slices(cell) {
                let sample = outage::measure(data_dir()?.path(), cell).await.map_err(at(cell, contender))?;
                Line::Slice { cell, contender, round, sample }.write(raw)?;
            }
        }
    }
    eprintln!("{:3} s: done", began.elapsed().as_secs());
    Ok(())
}

/// Starts the servers of all contenders, and loads one contender at a time.
async fn compare(plan: &Plan, link: Link, cells: &[Cell], raw: &mut File) -> Result<(), Failure> {
    let with_servers =
        |cell| plan.contenders(cell).into_iter().filter(|&contender| contender != Contender::IbReadLat);
    let hosts: BTreeSet<_> = cells.iter().copied().flat_map(with_servers).map(Contender::host).collect();
    let mut servers = BTreeMap::new();
    for host in hosts {
        let dir = data_dir()?;
        servers.insert(host, (Servers::start(dir.path(), link, host).await?, dir));
    }
    for &cell in cells {
        let mut clients = BTreeMap::new();
        for contender in with_servers(cell) {
            let connected = Clients::connect(&servers[&contender.host()].0, cell, contender).await;
            clients.insert(contender, connected.map_err(at(cell, contender))?);
        }
        for (round, contender) in plan.slices(cell) {
            let sample = match contender {
                Contender::IbReadLat => verbs::ib_read_lat(),
                _ => clients[&contender].slice(plan.slice_duration(link)).await,
            };
            let sample = sample.map_err(at(cell, contender))?;
            if sample.lease_lost {
                eprintln!("{cell}: the RO lost its lease; its next slice waits for a new one");
            }
            Line::Slice { cell, contender, round, sample }.write(raw)?;
        }
    }
    Ok(())
}

fn data_dir() -> Result<TempDir, Failure> {
    tempfile::tempdir().map_err(|e| format!("cannot create a temporary directory: {e}"))
}

fn at(cell: Cell, contender: Contender) -> impl Fn(Failure) -> Failure {
    move |why| format!("{cell}, {}: {why}", name(contender))
}
