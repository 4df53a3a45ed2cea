//! Tables whose cells are always escaped.

use std::fmt;

use comfy_table::{Cell, CellAlignment, Cells, ContentArrangement, LineStyle, TableStyle, presets};
use headwater_protocol::text::{Message, needs_escape};

/// Lines around the header and at the end, none between rows.
const STYLE: TableStyle = presets::UTF8_HORIZONTAL_ONLY.row_separator(LineStyle::none());

/// A table in which no cell can add a row or control the terminal.
pub(crate) struct Table(comfy_table::Table);

impl Table {
    pub(super) fn new(header: &[&str], numbers: &[&str], colour: bool) -> Table {
        let mut table = comfy_table::Table::new();
        table.load_style(STYLE).set_content_arrangement(ContentArrangement::Dynamic).set_header(header);
        if colour {
            table.enforce_styling();
        } else {
            table.force_no_tty();
        }
        for (name, column) in header.iter().zip(table.column_iter_mut()) {
            if numbers.contains(name) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        Table(table)
    }

    /// Wraps cells so that the table fits `columns`, or the terminal if that is narrower.
    pub(crate) fn limit_width(&mut self, columns: u16) {
        self.0.set_width(self.0.width().map_or(columns, |terminal| terminal.min(columns)));
    }

    /// Appends a row of strings or cells.
    pub(crate) fn add_row(&mut self, cells: impl Into<Cells>) {
        self.0.add_row(cells.into().0.into_iter().map(|cell| {
            let content = cell.content();
            if content.contains(needs_escape) { Cell::new(Message(content)) } else { cell }
        }));
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
