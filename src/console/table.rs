//! Lays out the console's tables: a title over each column, no borders, and two spaces between
//! columns.

use comfy_table::{CellAlignment, Table, presets};
use jangada_files::escape_control;

/// A column, and the alignment of its cells.
#[derive(Clone, Copy)]
pub(crate) struct Column<'a> {
    pub(crate) title: &'a str,
    alignment: CellAlignment,
}

impl<'a> Column<'a> {
    pub(crate) const fn left(title: &'a str) -> Self {
        Self { title, alignment: CellAlignment::Left }
    }

    /// Creates a column that is aligned to the right, as numbers are.
    pub(crate) const fn right(title: &'a str) -> Self {
        Self { title, alignment: CellAlignment::Right }
    }
}

/// Returns the lines of a table without trailing blanks, the titles first.
pub(crate) fn lines<C: AsRef<str>>(
    columns: &[Column<'_>],
    rows: impl IntoIterator<Item = impl IntoIterator<Item = C>>,
) -> Vec<String> {
    let escape = |cell: C| escape_control(cell.as_ref()).into_owned();
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(columns.iter().map(|column| column.title));
    table.add_rows(rows.into_iter().map(|row| row.into_iter().map(escape)));
    for (table_column, column) in table.column_iter_mut().zip(columns) {
        table_column.set_padding((0, 2));
        table_column.set_cell_alignment(column.alignment);
    }
    table.lines().map(|line| line.trim_end().to_owned()).collect()
}
