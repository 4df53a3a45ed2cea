//! Draws latencies in two panels with logarithmic axes and one legend.

use plotters::coord::Shift;
use plotters::prelude::*;

use crate::Result;

const INK: RGBColor = RGBColor(40, 40, 40);

pub(crate) struct Series {
    pub(crate) label: &'static str,
    pub(crate) color: RGBColor,
    pub(crate) width: u32,
    /// For each panel. The second coordinate is in µs.
    pub(crate) points: [Vec<(f64, f64)>; 2],
}

/// The horizontal axis.
pub(crate) struct Axis {
    pub(crate) title: &'static str,
    pub(crate) label: fn(&f64) -> String,
}

pub(crate) fn time(&micros: &f64) -> String {
    match micros {
        ..1.0 => format!("{:.0} ns", micros * 1e3),
        ..1e3 => format!("{micros} µs"),
        _ => format!("{} ms", micros / 1e3),
    }
}

pub(crate) fn svg(titles: [&str; 2], horizontal: &Axis, series: &[Series]) -> Result<String> {
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, (920, 474)).into_drawing_area();
        area.fill(&WHITE)?;
        let (panels, legend) = area.split_vertically(400);
        let (left, right) = panels.split_horizontally(500);
        panel(&left, titles[0], horizontal, series, 0)?;
        panel(&right, titles[1], horizontal, series, 1)?;
        for (i, series) in (0..).zip(series.iter().filter(|series| !series.points[0].is_empty())) {
            let (x, y) = (68 + i % 3 * 280, 12 + i / 3 * 22);
            legend.draw(&PathElement::new([(x, y), (x + 20, y)], series.color.stroke_width(series.width)))?;
            legend.draw(&Text::new(series.label, (x + 26, y - 5), font(15)))?;
        }
        area.present()?;
    }
    Ok(svg)
}

fn font(size: i32) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(&INK)
}

fn panel(
    area: &DrawingArea<SVGBackend<'_>, Shift>,
    title: &str,
    horizontal: &Axis,
    series: &[Series],
    index: usize,
) -> Result {
    let points = || series.iter().flat_map(|series| &series.points[index]);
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
        .x_label_formatter(&horizontal.label)
        .y_label_formatter(&time)
        .x_desc(horizontal.title)
        .draw()?;
    for &Series { color, width, ref points, .. } in series.iter().rev() {
        let points = &points[index];
        chart.draw_series(LineSeries::new(points.clone(), color.stroke_width(width)))?;
        chart.draw_series(points.iter().map(|&point| Circle::new(point, width + 1, color.filled())))?;
    }
    Ok(())
}
