//! A figure's result as a table, for people or as JSON.

use std::collections::BTreeMap;
use std::fmt;

use electrode_load::median;
use serde::{Serialize, Serializer};

/// One cell of a table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Cell {
    Text(String),
    /// A number, and its decimal places in the table.
    Number(f64, usize),
    /// The lowest, the median and the highest of some rounds, and their decimal places. JSON has the median.
    Range([f64; 3], usize),
}

impl Serialize for Cell {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Cell::Text(text) => serializer.serialize_str(text),
            Cell::Number(number, _) | Cell::Range([_, number, _], _) => {
                serializer.serialize_f64(*number)
            }
        }
    }
}

impl Cell {
    pub(crate) fn text(text: impl Into<String>) -> Cell {
        Cell::Text(text.into())
    }

    pub(crate) fn whole(number: impl Into<f64>) -> Cell {
        Cell::Number(number.into(), 0)
    }

    pub(crate) fn count(number: usize) -> Cell {
        Cell::Number(number as f64, 0)
    }

    pub(crate) fn range(rounds: impl IntoIterator<Item = f64>, digits: usize) -> Cell {
        let rounds: Vec<f64> = rounds.into_iter().collect();
        let middle = median(rounds.iter().copied());
        let end = |choose: fn(f64, f64) -> f64| rounds.iter().copied().fold(middle, choose);
        Cell::Range([end(f64::min), middle, end(f64::max)], digits)
    }

    /// The ratios of two sides, round by round.
    pub(crate) fn ratio(ours: &[f64], other: &[f64]) -> Cell {
        Cell::range(ours.iter().zip(other).map(|(ours, other)| ours / other), 2)
    }

    /// Milliseconds.
    pub(crate) fn ms(time: std::time::Duration) -> Cell {
        Cell::Number(time.as_secs_f64() * 1000.0, 0)
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cell::Text(text) => f.write_str(text),
            Cell::Number(number, digits) => write!(f, "{number:.digits$}"),
            Cell::Range([low, middle, high], digits) => {
                write!(f, "{middle:.digits$} ({low:.digits$}–{high:.digits$})")
            }
        }
    }
}

/// A figure's outcome.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    /// The setting, in a sentence.
    pub(crate) setting: String,
    pub(crate) columns: Vec<&'static str>,
    pub(crate) rows: Vec<Vec<Cell>>,
    /// Sentences below the table.
    pub(crate) notes: Vec<String>,
}

/// The table as JSON: rows are objects.
#[derive(Serialize)]
struct Json<'a> {
    figure: &'a str,
    setting: &'a str,
    rows: Vec<BTreeMap<&'static str, &'a Cell>>,
    notes: &'a [String],
}

impl Table {
    /// One line of JSON.
    pub(crate) fn json(&self, figure: &str) -> serde_json::Result<String> {
        let rows = self.rows.iter();
        let rows = rows.map(|row| self.columns.iter().copied().zip(row).collect());
        serde_json::to_string(&Json {
            figure,
            setting: &self.setting,
            rows: rows.collect(),
            notes: &self.notes,
        })
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n\n| {} |", self.setting, self.columns.join(" | "))?;
        let numbers = |column: usize| {
            let mut cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.all(|cell| !matches!(cell, Cell::Text(_)))
        };
        let rule = (0..self.columns.len()).map(|column| match numbers(column) {
            true => " ---: |",
            false => " --- |",
        });
        writeln!(f, "|{}", rule.collect::<String>())?;
        for row in &self.rows {
            let cells: Vec<String> = row.iter().map(Cell::to_string).collect();
            writeln!(f, "| {} |", cells.join(" | "))?;
        }
        for note in &self.notes {
            write!(f, "\n{note}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_the_median_of_the_rounds_with_their_range() {
        let cell = Cell::ratio(&[3.0, 4.0, 9.0], &[1.0, 4.0, 6.0]);
        assert_eq!(cell.to_string(), "1.50 (1.00–3.00)");
        assert_eq!(serde_json::to_string(&cell).unwrap(), "1.5");
    }

    #[test]
    fn a_table_is_the_same_for_people_and_as_json() {
        let table = Table {
            setting: "3 replicas".to_owned(),
            columns: vec!["mode", "requests/s", "share"],
            rows: vec![vec![
                Cell::text("plain"),
                Cell::whole(1234_u32),
                Cell::Number(0.5, 2),
            ]],
            notes: vec!["A note.".to_owned()],
        };
        assert_eq!(
            table.to_string(),
            "3 replicas\n\n| mode | requests/s | share |\n| --- | ---: | ---: |\n| plain | 1234 | 0.50 |\n\nA note."
        );
        assert_eq!(
            table.json("one").unwrap(),
            r#"{"figure":"one","setting":"3 replicas","rows":[{"mode":"plain","requests/s":1234.0,"share":0.5}],"notes":["A note."]}"#
        );
    }
}
