//! Tables, aligned as existing clients align them: scripts cut them at spaces.

use crate::failure::Failure;
use crate::output::{self, Style};

/// Spaces between columns.
const GAP: usize = 2;

#[derive(Clone, Debug, Default)]
pub(crate) struct Cell {
    text: String,
    style: Style,
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::styled(text, Style::Plain)
    }
}

impl Cell {
    pub(crate) fn styled(text: impl Into<String>, style: Style) -> Self {
        Self { text: output::escape_controls(&text.into()), style }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    rows: Vec<Vec<Cell>>,
}

impl Table {
    pub(crate) fn with_header<'a>(columns: impl IntoIterator<Item = &'a str>) -> Self {
        Self { rows: vec![columns.into_iter().map(|name| Cell::styled(name, Style::Header)).collect()] }
    }

    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = Cell>) {
        self.rows.push(cells.into_iter().collect());
    }

    /// Prints the table, with colours on a terminal.
    pub(crate) fn print(&self) -> Result<(), Failure> {
        output::print(&self.text(output::stdout_has_colours()))
    }

    fn text(&self, colours: bool) -> String {
        let mut text = String::new();
        for (row, widths) in self.rows.iter().zip(self.widths()) {
            for (column, cell) in row.iter().enumerate() {
                let shown = if colours { cell.style.paint(&cell.text) } else { cell.text.clone() };
                text += &shown;
                if let Some(width) = widths.get(column) {
                    text += &" ".repeat(width + GAP - cell.text.chars().count());
                }
            }
            text.push('\n');
        }
        text
    }

    /// Returns each row's column widths. A column is as wide as its widest cell in the adjacent rows that have a cell
    /// after it. The last cell of a row is not padded.
    fn widths(&self) -> Vec<Vec<usize>> {
        let own = |row: &Vec<Cell>| {
            row[..row.len().saturating_sub(1)].iter().map(|cell| cell.text.chars().count()).collect::<Vec<_>>()
        };
        let mut widths: Vec<_> = self.rows.iter().map(own).collect();
        for column in 0..widths.iter().map(Vec::len).max().unwrap_or_default() {
            for block in widths.split_mut(|row| row.len() <= column) {
                let widest = block.iter().map(|row| row[column]).max().unwrap_or_default();
                block.iter_mut().for_each(|row| row[column] = widest);
            }
        }
        widths
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_stay_aligned_behind_empty_cells() {
        let mut table = Table::with_header(["ID", "TYPE", "STATE", "CREATED", "RELEASE"]);
        table.row(["host0-d", "run", "starting", "", "R"].map(Cell::from));
        table.row(["h", "web", "up", "5 minutes ago", ""].map(Cell::from));
        let expected = "ID       TYPE  STATE     CREATED        RELEASE\n\
                        host0-d  run   starting                 R\n\
                        h        web   up        5 minutes ago  \n";
        assert_eq!(table.text(false), expected);
        assert!(table.text(true).starts_with("\x1b[1mID\x1b[0m       \x1b[1mTYPE\x1b[0m  "));
    }

    #[test]
    fn a_column_is_as_wide_as_the_rows_around_that_have_it() {
        let mut table = Table::default();
        for row in [&["long name", "x", "y"][..], &["a", "b"], &["alone"], &["c", "d"]] {
            table.row(row.iter().copied().map(Cell::from));
        }
        assert_eq!(table.text(false), "long name  x  y\na          b\nalone\nc  d\n");
    }

    #[test]
    fn a_value_with_a_line_break_stays_one_row() {
        let mut table = Table::default();
        table.row(["note", "x\nowner  alice"].map(Cell::from));
        assert_eq!(table.text(false), "note  x\\nowner  alice\n");
    }
}
