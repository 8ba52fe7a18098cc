//! Tables that people can read, and `awk` and `grep` too: no borders, one line for each row, and `-` in an empty cell.

use std::fmt::Display;

use comfy_table::{CellAlignment, ColumnConstraint, Width, presets};

use super::{Line, harmless};

/// The spaces between two columns.
const GAP: u16 = 2;
/// A cell is cut after so many characters, unless it ends its line. One long name would push all other rows aside.
const CELL_CHARS_MAX: usize = 300;

/// A column of a [`Table`].
#[derive(Clone, Copy, Debug)]
pub struct Column {
    title: &'static str,
    alignment: CellAlignment,
    width_min: u16,
}

/// A column of text.
pub const fn left(title: &'static str) -> Column {
    Column { title, alignment: CellAlignment::Left, width_min: 0 }
}

/// A column of numbers.
pub const fn right(title: &'static str) -> Column {
    Column { title, alignment: CellAlignment::Right, width_min: 0 }
}

impl Column {
    /// Reserves a width, for a table whose first rows are printed before the others are known.
    pub const fn at_least(self, width_min: u16) -> Self {
        Self { width_min, ..self }
    }
}

/// Rows of text, aligned in columns.
#[derive(Debug)]
pub struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table whose first line has the titles of its columns.
    pub fn new(columns: &[Column]) -> Self {
        let titles = columns.iter().map(|column| column.title.to_owned()).collect();
        Self { columns: columns.to_vec(), rows: vec![titles] }
    }

    /// A table without that line.
    pub fn untitled(columns: &[Column]) -> Self {
        Self { columns: columns.to_vec(), rows: Vec::new() }
    }

    /// Adds a row. It may have fewer cells than there are columns.
    pub fn row(&mut self, cells: &[&dyn Display]) {
        self.row_of(cells.iter().map(ToString::to_string).collect());
    }

    /// The same for cells that are text already.
    pub fn row_of(&mut self, cells: Vec<String>) {
        // Escapes are longer than what they stand for, so they have to be there before the widths are measured.
        let mut cells: Vec<_> = cells.iter().map(|cell| harmless(cell).into_owned()).collect();
        while cells.last().is_some_and(String::is_empty) {
            cells.pop();
        }
        for cell in cells.iter_mut().filter(|cell| cell.is_empty()) {
            cell.push('-');
        }
        self.rows.push(cells);
    }

    /// The lines of the rows that were added since the last call.
    pub fn take_lines(&mut self) -> Vec<Line> {
        let lines = self.lines();
        self.rows.clear();
        lines
    }

    /// One line for each row.
    pub fn lines(&self) -> Vec<Line> {
        // Text at the end of a line needs no padding, and may be longer than the 65,535 characters at which the library wraps.
        let ends_with_text = self.columns.last().is_some_and(|last| last.alignment == CellAlignment::Left);
        let aligned = self.columns.len() - usize::from(ends_with_text);
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING);
        for row in &self.rows {
            table.add_row((0..aligned).map(|at| row.get(at).map(|cell| cut(cell)).unwrap_or_default()));
        }
        for (laid_out, column) in table.column_iter_mut().zip(&self.columns) {
            laid_out.set_padding((0, GAP));
            laid_out.set_cell_alignment(column.alignment);
            laid_out.set_constraint(ColumnConstraint::LowerBoundary(Width::Fixed(column.width_min + GAP)));
        }
        let complete = |(start, row): (String, &Vec<String>)| {
            let line = start + row.get(aligned).map_or("", String::as_str);
            Line::from(line.trim_end())
        };
        table.lines().zip(&self.rows).map(complete).collect()
    }
}

fn cut(cell: &str) -> String {
    match cell.char_indices().nth(CELL_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &cell[..end]),
        None => cell.to_owned(),
    }
}

/// The facts about one thing, each on a line after its name. Empty ones are left out.
pub fn facts(facts: &[(&str, String)]) -> Vec<Line> {
    // The longest name counts even if its fact is left out, so that all things of a kind look alike.
    let longest = facts.iter().map(|(name, _)| name.len() as u16).max().unwrap_or(0);
    let mut table = Table::untitled(&[left("name").at_least(longest), left("fact")]);
    for (name, fact) in facts.iter().filter(|(_, fact)| !fact.is_empty()) {
        table.row(&[name, fact]);
    }
    table.lines()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(lines: &[Line]) -> Vec<String> {
        lines.iter().map(Line::to_string).collect()
    }

    #[test]
    fn each_row_is_one_line_with_a_word_for_each_cell() {
        let mut table = Table::new(&[left("name"), right("keys"), left("zone"), left("note")]);
        table.row(&[&"茶", &7, &"", &"full"]);
        table.row(&[&"a\nb", &123_456, &"east", &""]);
        table.row(&[&"short"]);
        assert_eq!(
            texts(&table.lines()),
            ["name     keys  zone  note", "茶          7  -     full", r"a\nb   123456  east", "short"]
        );
    }

    #[test]
    fn only_the_end_of_a_line_may_be_of_any_length() {
        let long = "x".repeat(100_000);
        let mut table = Table::untitled(&[left("name"), left("note")]);
        table.row(&[&long, &long]);
        assert_eq!(texts(&table.lines()), [format!("{}...  {long}", &long[..CELL_CHARS_MAX])]);
    }

    #[test]
    fn facts_keep_their_place_when_others_are_left_out() {
        assert_eq!(texts(&facts(&[("at", "Pay".to_owned()), ("stopped", String::new())])), ["at       Pay"]);
        assert!(facts(&[]).is_empty());
    }
}
