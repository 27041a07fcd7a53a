//! Collects the figures of all rounds of a benchmark. A row is something that is measured, a column
//! is a system, and a cell is reported as the median of its rounds.

use jangada_cluster_bench::figures::{median, number};
use serde_json::{Value, json};

/// Every figure, with its row and its column, in the order in which they were measured.
#[derive(Default)]
pub(crate) struct Table(Vec<(String, &'static str, f64)>);

impl Table {
    pub(crate) fn add(&mut self, row: &str, column: &'static str, figure: f64) {
        eprintln!("{column:>12} {row}: {}", number(figure));
        self.0.push((row.to_owned(), column, figure));
    }

    /// The median of all rounds; NaN if there are none.
    pub(crate) fn median(&self, row: &str, column: &str) -> f64 {
        median(self.rounds(row, column))
    }

    pub(crate) fn rounds(&self, row: &str, column: &str) -> Vec<f64> {
        self.0.iter().filter(|it| it.0 == row && it.1 == column).map(|it| it.2).collect()
    }

    /// Returns a JSON object for each cell.
    pub(crate) fn json(&self) -> Vec<Value> {
        let mut cells = Vec::new();
        for (row, column, _) in &self.0 {
            let cell = json!({
                "section": row, "system": column, "median": self.median(row, column),
                "rounds": self.rounds(row, column),
            });
            if !cells.contains(&cell) {
                cells.push(cell);
            }
        }
        cells
    }
}
