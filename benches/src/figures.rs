//! Summarizes results over several rounds, compares them with goals, and formats tables and charts.

use std::fmt;
use std::fs::{self, File};
use std::path::Path;

use comfy_table::{CellAlignment, Table, presets};
use plotters::prelude::*;
use serde::Serialize;

const WIDTH: u32 = 760;
const BAR: u32 = 34;

/// The median and range of a result over several rounds.
#[derive(Clone, Copy, Serialize, Debug, PartialEq)]
pub struct Spread {
    /// The median.
    pub median: f64,
    /// The minimum.
    pub least: f64,
    /// The maximum.
    pub most: f64,
}

impl Spread {
    /// The spread of `figures`, or `None` if it is empty.
    pub fn of(mut figures: Vec<f64>) -> Option<Spread> {
        figures.sort_by(f64::total_cmp);
        let (least, most) = (*figures.first()?, *figures.last()?);
        Some(Spread { median: figures[figures.len() / 2], least, most })
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Spread { median, least, most } = self;
        write!(f, "{median:.2} ({least:.2} to {most:.2})")
    }
}

/// The bound that a result's median should meet.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Aim {
    /// An inclusive lower bound.
    AtLeast(f64),
    /// An inclusive upper bound.
    AtMost(f64),
}

impl Aim {
    /// By how much `figure` is better than the aim. Negative if it misses.
    pub fn margin(self, figure: f64) -> f64 {
        match self {
            Aim::AtLeast(aim) => figure - aim,
            Aim::AtMost(aim) => aim - figure,
        }
    }
}

impl fmt::Display for Aim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Aim::AtLeast(aim) => write!(f, "at least {aim}"),
            Aim::AtMost(aim) => write!(f, "at most {aim}"),
        }
    }
}

/// A goal, its measured result, and whether it is met.
#[derive(Serialize, Debug)]
pub struct Judged {
    pub(crate) goal: &'static str,
    pub(crate) aim: String,
    pub(crate) found: Spread,
    pub(crate) met: bool,
}

impl Judged {
    /// Compares the median of `found` with `aim`.
    pub fn new(goal: &'static str, aim: Aim, found: Spread) -> Judged {
        Judged { goal, aim: aim.to_string(), found, met: aim.margin(found.median) >= 0.0 }
    }
}

/// An empty Markdown table. The first `words` columns are text, and the others are right-aligned numbers.
pub fn table<'a>(words: usize, header: impl IntoIterator<Item = &'a str>) -> Table {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN).set_header(header);
    for column in table.column_iter_mut().skip(words) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

/// Creates or truncates the raw results file, and creates the plot directory. Call it first, so that an unwritable path
/// fails before the measurement.
pub fn outputs(raw: &Path, plots: Option<&Path>) -> Result<File, String> {
    if let Some(dir) = plots {
        fs::create_dir_all(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    }
    File::create(raw).map_err(|e| format!("{}: {e}", raw.display()))
}

/// One bar of a chart.
pub struct Bar<'a> {
    /// Its label.
    pub name: &'a str,
    /// Its value.
    pub spread: Spread,
    /// Whether it is highlighted.
    pub is_ours: bool,
}

/// Writes a horizontal bar chart as SVG. Each bar shows the median, with a line from the minimum to the maximum.
pub fn bar_chart(path: &Path, title: &str, bars: &[Bar<'_>]) -> Result<(), Box<dyn std::error::Error>> {
    let height = 60 + BAR * bars.len() as u32;
    let area = SVGBackend::new(path, (WIDTH, height)).into_drawing_area();
    area.fill(&WHITE)?;
    let most = bars.iter().map(|bar| bar.spread.most).fold(0.0, f64::max);
    let font = |size: i32| ("sans-serif", size).into_font().color(&RGBColor(40, 40, 40));
    area.draw(&Text::new(title.to_owned(), (10, 14), font(16)))?;
    let x = |figure: f64| 250 + (figure / most * f64::from(WIDTH - 340)) as i32;
    for (i, Bar { name, spread, is_ours }) in bars.iter().enumerate() {
        let top = 46 + (BAR as i32) * i as i32;
        let colour = if *is_ours { RGBColor(20, 110, 160) } else { RGBColor(160, 165, 170) };
        area.draw(&Text::new((*name).to_owned(), (10, top + 3), font(13)))?;
        area.draw(&Rectangle::new([(250, top), (x(spread.median), top + 20)], colour.filled()))?;
        let line = vec![(x(spread.least), top + 10), (x(spread.most), top + 10)];
        area.draw(&PathElement::new(line, RGBColor(40, 40, 40).stroke_width(2)))?;
        let text = format!("{:.0}", spread.median);
        area.draw(&Text::new(text, (x(spread.most) + 8, top + 3), font(13)))?;
    }
    area.present()?;
    Ok(())
}
