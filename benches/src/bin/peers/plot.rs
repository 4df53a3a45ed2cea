//! Draws a bar chart per workload, with one bar per system.

use std::path::Path;

use benches::figures::{Bar, bar_chart};
use benches::system::Failure;

use crate::results::{Results, Run};

/// Draws a picture for each workload that several systems had.
pub(crate) fn draw(results: &Results, dir: &Path) -> Result<(), Failure> {
    let of = |figure: fn(&Run) -> f64| results.spreads(figure);
    for (what, spreads) in [("writes", of(|run| run.writes.per_s)), ("reads", of(|run| run.reads.per_s))] {
        let mut workloads: Vec<&str> = spreads.iter().map(|(workload, ..)| *workload).collect();
        workloads.dedup();
        for workload in workloads {
            let bars: Vec<_> = spreads
                .iter()
                .filter(|(of, _, spread)| *of == workload && spread.median > 0.0)
                .map(|&(_, system, spread)| Bar {
                    name: system,
                    spread,
                    is_ours: system.starts_with("Headwater"),
                })
                .collect();
            if bars.len() > 1 {
                let name: String = workload.chars().filter(|c| c.is_ascii_alphanumeric()).collect();
                let path = dir.join(format!("peers-{what}-{name}.svg"));
                bar_chart(&path, &format!("{workload}: {what} per second"), &bars)
                    .map_err(|e| format!("{}: {e}", path.display()))?;
            }
        }
    }
    Ok(())
}
