//! Draws latencies or rates in two panels with logarithmic axes and one legend.

use plotters::coord::Shift;
use plotters::prelude::*;

use crate::Result;

const INK: RGBColor = RGBColor(40, 40, 40);

pub(crate) struct Series {
    pub(crate) label: &'static str,
    pub(crate) color: RGBColor,
    pub(crate) width: u32,
    /// For each panel. Latencies are in µs.
    pub(crate) points: [Vec<(f64, f64)>; 2],
}

/// The horizontal axis.
pub(crate) enum Axis {
    Numbers {
        title: &'static str,
        label: fn(&f64) -> String,
    },
    /// Named cases, at the positions that [`category`] gives. No line joins their points.
    Categories {
        title: &'static str,
        names: Vec<&'static str>,
    },
}

/// A panel's title, and the labels of its vertical axis.
pub(crate) struct Panel {
    pub(crate) title: &'static str,
    pub(crate) label: fn(&f64) -> String,
}

impl Panel {
    pub(crate) fn of_times(title: &'static str) -> Panel {
        Panel { title, label: time }
    }
}

impl Axis {
    fn label(&self, x: &f64) -> String {
        match self {
            Axis::Numbers { label, .. } => label(x),
            Axis::Categories { names, .. } => names[x.log10().round() as usize].into(),
        }
    }
}

/// The horizontal position of the category with this index.
pub(crate) fn category(index: usize) -> f64 {
    10_f64.powi(index as i32)
}

pub(crate) fn time(&micros: &f64) -> String {
    match micros {
        ..1.0 => format!("{:.0} ns", micros * 1e3),
        ..1e3 => format!("{micros} µs"),
        _ => format!("{} ms", micros / 1e3),
    }
}

pub(crate) fn svg([first, second]: [Panel; 2], horizontal: &Axis, series: &[Series]) -> Result<String> {
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, (920, 474)).into_drawing_area();
        area.fill(&WHITE)?;
        let (panels, legend) = area.split_vertically(400);
        let (left, right) = panels.split_horizontally(460);
        panel(&left, &first, horizontal, series, 0)?;
        panel(&right, &second, horizontal, series, 1)?;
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
    Panel { title, label }: &Panel,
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
    let (Axis::Numbers { title: x_title, .. } | Axis::Categories { title: x_title, .. }) = horizontal;
    let has_lines = matches!(horizontal, Axis::Numbers { .. });
    let x = if has_lines { x } else { (x.0 / 2.0, x.1 * 2.0) };
    let axis = |(low, high): (f64, f64), is_numeric: bool| {
        let digits: &[f64] = if high / low > 1e4 || !is_numeric { &[1.0] } else { &[1.0, 3.0] };
        let ticks = (-2..7).flat_map(|power| digits.iter().map(move |digit| digit * 10_f64.powi(power)));
        (low..high).log_scale().with_key_points(ticks.filter(|tick| (low..high).contains(tick)).collect())
    };
    let mut chart = ChartBuilder::on(area)
        .caption(title, font(20))
        .margin(12)
        .x_label_area_size(44)
        .y_label_area_size(56)
        .build_cartesian_2d(axis(x, has_lines), axis(y, true))?;
    chart
        .configure_mesh()
        .bold_line_style(RGBColor(228, 228, 228))
        .light_line_style(TRANSPARENT)
        .axis_style(RGBColor(150, 150, 150))
        .label_style(font(15))
        .x_label_formatter(&|x| horizontal.label(x))
        .y_label_formatter(label)
        .x_desc(*x_title)
        .draw()?;
    for &Series { color, width, ref points, .. } in series.iter().rev() {
        let points = &points[index];
        if has_lines {
            chart.draw_series(LineSeries::new(points.clone(), color.stroke_width(width)))?;
        }
        chart.draw_series(points.iter().map(|&point| Circle::new(point, width + 1, color.filled())))?;
    }
    Ok(())
}
