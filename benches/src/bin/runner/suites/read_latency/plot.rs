//! Plots one client's read and write latency against the measured round trip.

use plotters::style::RGBColor;

use super::matrix::{Contender, name};
use crate::plot::{self, Axis, Panel, Series};
use crate::results::{READ_P50, Results, WRITE_P50};
use crate::{Result, raw};

/// Contender, label, color and line width, in the order of the legend.
const SERIES: [(Contender, &str, RGBColor, u32); 9] = [
    (Contender::Embedded, "Headwater embedded, read lease", RGBColor(20, 30, 80), 4),
    (Contender::Lease, "Headwater RO, read lease", RGBColor(0, 90, 160), 4),
    (Contender::Fetching, "Headwater RO, fetching", RGBColor(86, 180, 233), 3),
    (Contender::Rw, "Headwater RW directly", RGBColor(0, 158, 115), 2),
    (Contender::Etcd, "etcd follower, linearizable", RGBColor(204, 121, 167), 2),
    (Contender::PgPrimary, "PostgreSQL primary", RGBColor(213, 94, 0), 2),
    (Contender::PgStandby, "PostgreSQL standby, remote_apply", RGBColor(230, 170, 0), 2),
    (Contender::Redis, "Redis primary, GET", RGBColor(170, 20, 40), 2),
    (Contender::Eventual, "Headwater RO, eventual (may be stale)", RGBColor(150, 150, 150), 2),
];

pub(super) fn shows(contender: Contender) -> bool {
    SERIES.iter().any(|series| series.0 == contender)
}

/// For each of `SERIES`, its points as (round trip, p50) in µs.
type Lines = [Vec<(f64, f64)>; SERIES.len()];

fn lines(results: &Results, latency: &'static str) -> Lines {
    SERIES.map(|(contender, ..)| {
        // Its writes are not durable, so they do not compare.
        if (contender, latency) == (Contender::Redis, WRITE_P50) {
            return Vec::new();
        }
        let mut points = Vec::from_iter(results.rows(raw::ROUND_TRIP).into_iter().filter_map(|link| {
            let p50 = results.row(&raw::cell("head", link.contender, 1), &name(contender)).median(latency)?;
            Some((link.median("/p50_us")?, p50))
        }));
        points.sort_by(|a, b| a.0.total_cmp(&b.0));
        points
    })
}

/// The SVG, or `None` if no contender has two points.
pub(crate) fn svg(results: &Results) -> Result<Option<String>> {
    let (reads, writes) = (lines(results, READ_P50), lines(results, WRITE_P50));
    if reads.iter().all(|points| points.len() < 2) {
        return Ok(None);
    }
    let series = SERIES.iter().zip(reads).zip(writes);
    let series = series.map(|((&(_, label, color, width), reads), writes)| Series {
        label,
        color,
        width,
        points: [reads, writes],
    });
    let x = Axis::Numbers { title: "measured round trip to the primary (log scales)", label: plot::time };
    plot::svg(
        ["Read latency, p50, one client", "Concurrent writes, p50"].map(Panel::of_times),
        &x,
        &Vec::from_iter(series),
    )
    .map(Some)
}
