//! Decides what is measured, how often, and in which order.

use std::time::Duration;

use clap::{ValueEnum, value_parser};
use serde::{Deserialize, Serialize};

use crate::matrix::{Cell, Contender, Link, Workload};
use crate::targets::TARGETS;

/// The filters. Lists are comma-separated, and an empty one selects the defaults.
#[derive(clap::Args, Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// Only these links; a duration is a round trip added to tcp
    #[arg(long, value_delimiter = ',')]
    pub(crate) links: Vec<Link>,
    /// Only these workloads
    #[arg(long, value_delimiter = ',')]
    workloads: Vec<Workload>,
    /// Numbers of clients, up to 64 [default: some of 1,16,64, by workload]
    #[arg(long, value_delimiter = ',', value_parser = value_parser!(u16).range(1..=64))]
    clients: Vec<u16>,
    /// Only these contenders
    #[arg(long, value_delimiter = ',')]
    contenders: Vec<Contender>,
    /// Only what the targets need: all, or those with these numbers in the target table
    #[arg(long, value_delimiter = ',', num_args = 0.., value_parser = value_parser!(u8).range(1..=8))]
    targets: Option<Vec<u8>>,
    /// Slices per contender and cell [default: 31 for targets (15 on verbs), 7 for the plot, 1 per failure, else 3]
    #[arg(long, value_parser = value_parser!(u32).range(1..=10_000))]
    rounds: Option<u32>,
    /// Measured milliseconds per slice [default: 130, on verbs 300]
    #[arg(long, value_parser = value_parser!(u64).range(50..=10_000))]
    slice_ms: Option<u64>,
}

fn selected<T: ValueEnum + Copy + PartialEq>(filter: &[T]) -> impl Iterator<Item = T> {
    T::value_variants().iter().copied().filter(|value| filter.is_empty() || filter.contains(value))
}

impl Plan {
    /// The links that have something to measure.
    pub(crate) fn links(&self) -> Vec<Link> {
        selected(&self.links).filter(|&link| !self.cells(link).is_empty()).collect()
    }

    pub(crate) fn cells(&self, link: Link) -> Vec<Cell> {
        let cells = selected(&self.workloads).flat_map(|workload| {
            let clients = if self.clients.is_empty() { workload.default_clients() } else { &self.clients };
            clients.iter().map(move |&clients| Cell { workload, link, clients })
        });
        let mut cells: Vec<_> = cells.filter(|&cell| !self.contenders(cell).is_empty()).collect();
        cells.sort();
        cells.dedup();
        cells
    }

    pub(crate) fn contenders(&self, cell: Cell) -> Vec<Contender> {
        selected(&self.contenders)
            .filter(|&contender| cell.admits(contender))
            .filter(|&contender| self.targets.is_none() || self.is_target(cell, contender))
            .collect()
    }

    fn is_target(&self, cell: Cell, contender: Contender) -> bool {
        let numbers = self.targets.as_deref().unwrap_or_default();
        let mut targets =
            TARGETS.iter().filter(|target| numbers.is_empty() || numbers.contains(&target.number));
        targets.any(|target| (target.applies)(cell) && target.contenders.contains(&contender))
    }

    /// The cell's slices as `(round, contender)`. Odd rounds run backwards, which cancels steady drift.
    /// A contender with fewer slices has them spread over the rounds.
    pub(crate) fn slices(&self, cell: Cell) -> Vec<(u32, Contender)> {
        let is_plotted = cell.link.is_tcp() && (cell.workload, cell.clients) == (Workload::Head, 1);
        let count = |contender| match self.rounds {
            Some(rounds) => rounds,
            None if cell.workload.is_outage() => 1,
            None if !self.is_target(cell, contender) => {
                if is_plotted {
                    7
                } else {
                    3
                }
            }
            None if cell.link == Link::Verbs => 15,
            None => 31,
        };
        let mut order = self.contenders(cell);
        let rounds = order.iter().copied().map(count).max().unwrap_or(0);
        let mut slices = Vec::new();
        for round in 0..rounds {
            let due = order.iter().filter(|&&contender| round * count(contender) % rounds < count(contender));
            slices.extend(due.map(|&contender| (round, contender)));
            order.reverse();
        }
        slices
    }

    pub(crate) fn slice_duration(&self, link: Link) -> Duration {
        Duration::from_millis(self.slice_ms.unwrap_or(if link == Link::Verbs { 300 } else { 130 }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_run_pairs_the_contenders_of_every_target() {
        let plan = Plan::default();
        for target in TARGETS {
            let cells = plan.links().into_iter().flat_map(|link| plan.cells(link));
            let cells: Vec<_> = cells.filter(|&cell| (target.applies)(cell)).collect();
            assert!(!cells.is_empty(), "{}", target.text);
            for slices in cells.into_iter().map(|cell| plan.slices(cell)) {
                for &(round, _) in &slices {
                    assert!(target.contenders.iter().all(|&contender| slices.contains(&(round, contender))));
                }
            }
        }
    }
}
