//! Text tables: a header line, then rows, with two spaces between columns. The `tabular` crate does the
//! layout.

use super::escape;
use std::fmt;
use tabular::Row;

/// The alignment of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Align {
    /// For text.
    Left,
    /// For numbers.
    Right,
}

/// A table whose cells are escaped, because they can contain text from clients.
#[derive(Clone, Debug)]
pub struct Table(tabular::Table);

impl Table {
    /// An empty table with these column headers.
    pub fn new(columns: &[(&'static str, Align)]) -> Table {
        let specs = columns.iter().map(|(_, align)| if *align == Align::Left { "{:<}" } else { "{:>}" });
        let header = Row::from_cells(columns.iter().map(|(title, _)| *title));
        Table(tabular::Table::new(&specs.collect::<Vec<_>>().join("  ")).with_row(header))
    }

    /// Adds a row, which must have one cell per column.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.0.add_row(Row::from_cells(cells.iter().map(|cell| escape::line(cell))));
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.to_string().lines().try_for_each(|line| writeln!(f, "{}", line.trim_end()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_without_trailing_spaces() {
        let mut table =
            Table::new(&[("TOPIC", Align::Left), ("BYTES", Align::Right), ("STATE", Align::Left)]);
        table.row(["a".to_owned(), "1,234,567".to_owned(), "healthy".to_owned()]);
        table.row(["größer".to_owned(), "5".to_owned(), String::new()]);
        let expected = "TOPIC       BYTES  STATE\na       1,234,567  healthy\ngrößer          5\n";
        assert_eq!(table.to_string(), expected);
    }

    #[test]
    fn an_empty_table_has_only_its_header() {
        assert_eq!(Table::new(&[("A", Align::Left), ("B", Align::Right)]).to_string(), "A  B\n");
    }
}
