//! Tables whose cells are always escaped.

mod layout;

use std::fmt;

use comfy_table::{Cell, CellAlignment, Cells, ColumnConstraint, LineStyle, TableStyle, Width, presets};
use headwater_protocol::text::{Message, needs_escape};

use super::Output;
use layout::Needs;

/// Lines around the header and at the end, none between rows.
const STYLE: TableStyle = presets::UTF8_HORIZONTAL_ONLY.row_separator(LineStyle::none());

/// A table in which no cell can add a row or control the terminal.
pub(crate) struct Table {
    table: comfy_table::Table,
    header: Vec<String>,
    is_number: Vec<bool>,
    /// The columns that may be dropped, least important first.
    optional: Vec<usize>,
    /// `None` for a file or a pipe, which gets every column and one line per row.
    width: Option<u16>,
}

impl Table {
    pub(super) fn new(header: &[&str], numbers: &[&str], out: Output) -> Table {
        let mut table = comfy_table::Table::new();
        table.load_style(STYLE).set_header(header);
        // A terminal of unknown size reports zero.
        let width = out.width.or_else(|| table.width()).filter(|width| *width > 0);
        if out.colour {
            table.enforce_styling();
        } else {
            table.force_no_tty();
        }
        let is_number = Vec::from_iter(header.iter().map(|name| numbers.contains(name)));
        for column in table.column_iter_mut().filter(|column| is_number[column.index]) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        let header = header.iter().map(ToString::to_string).collect();
        Table { table, header, is_number, optional: Vec::new(), width }
    }

    /// Names the columns to drop on a narrow terminal, least important first.
    pub(crate) fn optional(mut self, names: &[&str]) -> Table {
        let index = |name| self.header.iter().position(|other| other == name).expect("the column exists");
        self.optional = names.iter().map(index).collect();
        self
    }

    /// Appends a row of strings or cells.
    pub(crate) fn add_row(&mut self, cells: impl Into<Cells>) {
        self.table.add_row(cells.into().0.into_iter().map(|cell| {
            let content = cell.content();
            if content.contains(needs_escape) { Cell::new(Message(content)) } else { cell }
        }));
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(width) = self.width else { return self.table.fmt(f) };
        let needs = self.table.column_max_content_widths().into_iter().enumerate().map(|(index, full)| {
            let cells = self.table.column_cells_iter(index).flatten().map(Cell::content);
            if self.is_number[index] { Needs::numbers(full) } else { Needs::text(full, cells) }
        });
        let widths = layout::fit(&Vec::from_iter(needs), &self.optional, width);
        let (mut table, mut hidden) = (self.table.clone(), Vec::new());
        for (column, width) in table.column_iter_mut().zip(widths) {
            let padded = width.map(|width| Width::Fixed(width.saturating_add(column.padding_width())));
            column.set_constraint(padded.map_or(ColumnConstraint::Hidden, ColumnConstraint::Absolute));
            hidden.extend(column.is_hidden().then_some(self.header[column.index].as_str()));
        }
        table.fmt(f)?;
        if hidden.is_empty() { Ok(()) } else { write!(f, "\n too narrow for: {}", hidden.join(", ")) }
    }
}
