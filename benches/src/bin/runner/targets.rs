//! Performance targets, and their evaluation.

#[cfg(test)]
mod tests;

use benches::figures::{Aim, Spread};

use crate::results::{Figure, Results, Row};

/// A bound on a contender's figure, in each scenario that matches a pattern.
pub(crate) struct Target {
    pub(crate) text: &'static str,
    pub(crate) aim: Aim,
    pub(crate) scenarios: &'static str,
    pub(crate) contender: &'static str,
    pub(crate) figure: Figure,
    in_every_round: bool,
}

/// The first half of a [`Target`].
pub(crate) struct Bound(Aim, &'static str);

pub(crate) const fn at_least(bound: f64, text: &'static str) -> Bound {
    Bound(Aim::AtLeast(bound), text)
}

pub(crate) const fn at_most(bound: f64, text: &'static str) -> Bound {
    Bound(Aim::AtMost(bound), text)
}

impl Bound {
    /// An empty `contender` selects all.
    pub(crate) const fn on(self, scenarios: &'static str, contender: &'static str, figure: Figure) -> Target {
        Target { text: self.1, aim: self.0, scenarios, contender, figure, in_every_round: false }
    }
}

/// A target's figure in one case.
pub(crate) struct Finding<'a> {
    pub(crate) row: Row<'a>,
    pub(crate) spread: Spread,
    /// Negative if the target is missed.
    pub(crate) margin: f64,
}

impl Target {
    /// Lets the worst round decide, instead of the median.
    pub(crate) const fn in_every_round(self) -> Target {
        Target { in_every_round: true, ..self }
    }

    /// Evaluates each measured case, and returns the worst first.
    pub(crate) fn evaluate<'a>(&self, results: &'a Results) -> Vec<Finding<'a>> {
        let mut rows = results.rows(self.scenarios);
        rows.retain(|row| self.contender.is_empty() || self.contender == row.contender);
        let mut findings = Vec::from_iter(rows.into_iter().filter_map(|row| {
            let spread = row.spread(self.figure)?;
            let worst = self.aim.margin(spread.least).min(self.aim.margin(spread.most));
            let margin = if self.in_every_round { worst } else { self.aim.margin(spread.median) };
            Some(Finding { row, spread, margin })
        }));
        findings.sort_by(|a, b| a.margin.total_cmp(&b.margin));
        findings
    }
}
