//! Plots one client's read and write latency against the measured round trip.

use std::error::Error;

use plotters::coord::Shift;
use plotters::prelude::*;

use super::matrix::{Contender, name};
use crate::raw;
use crate::results::{READ_P50, Results, WRITE_P50};

const INK: RGBColor = RGBColor(40, 40, 40);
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
pub(crate) fn svg(results: &Results) -> Result<Option<String>, Box<dyn Error>> {
    let (reads, writes) = (lines(results, READ_P50), lines(results, WRITE_P50));
    if reads.iter().all(|points| points.len() < 2) {
        return Ok(None);
    }
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, (920, 474)).into_drawing_area();
        area.fill(&WHITE)?;
        let (panels, legend) = area.split_vertically(400);
        let (left, right) = panels.split_horizontally(500);
        panel(&left, "Read latency, p50, one client", &reads)?;
        panel(&right, "Concurrent writes, p50", &writes)?;
        let drawn = SERIES.iter().zip(&reads).filter(|(_, points)| !points.is_empty());
        for (i, (&(_, label, color, width), _)) in (0..).zip(drawn) {
            let (x, y) = (68 + i % 3 * 280, 12 + i / 3 * 22);
            legend.draw(&PathElement::new([(x, y), (x + 20, y)], color.stroke_width(width)))?;
            legend.draw(&Text::new(label, (x + 26, y - 5), font(15)))?;
        }
        area.present()?;
    }
    Ok(Some(svg))
}

fn font(size: i32) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(&INK)
}

fn panel(
    area: &DrawingArea<SVGBackend<'_>, Shift>,
    title: &str,
    lines: &Lines,
) -> Result<(), Box<dyn Error>> {
    let points = || lines.iter().flatten();
    if points().next().is_none() {
        return Ok(());
    }
    let bounds = |axis: fn(&(f64, f64)) -> f64| {
        (points().map(axis).fold(f64::MAX, f64::min) / 1.5, points().map(axis).fold(0.0, f64::max) * 1.5)
    };
    let (x, y) = (bounds(|point| point.0), bounds(|point| point.1));
    let axis = |(low, high): (f64, f64)| {
        let digits: &[f64] = if high / low > 1e4 { &[1.0] } else { &[1.0, 3.0] };
        let ticks = (-2..7).flat_map(|power| digits.iter().map(move |digit| digit * 10_f64.powi(power)));
        (low..high).log_scale().with_key_points(ticks.filter(|tick| (low..high).contains(tick)).collect())
    };
    let label = |&micros: &f64| match micros {
        ..1.0 => format!("{:.0} ns", micros * 1e3),
        ..1e3 => format!("{micros} µs"),
        _ => format!("{} ms", micros / 1e3),
    };
    let mut chart = ChartBuilder::on(area)
        .caption(title, font(20))
        .margin(12)
        .x_label_area_size(44)
        .y_label_area_size(56)
        .build_cartesian_2d(axis(x), axis(y))?;
    chart
        .configure_mesh()
        .bold_line_style(RGBColor(228, 228, 228))
        .light_line_style(TRANSPARENT)
        .axis_style(RGBColor(150, 150, 150))
        .label_style(font(15))
        .x_label_formatter(&label)
        .y_label_formatter(&label)
        .x_desc("measured round trip to the primary (log scales)")
        .draw()?;
    for (&(_, _, color, width), points) in SERIES.iter().zip(lines).rev() {
        chart.draw_series(LineSeries::new(points.clone(), color.stroke_width(width)))?;
        chart.draw_series(points.iter().map(|&point| Circle::new(point, width + 1, color.filled())))?;
    }
    Ok(())
}
