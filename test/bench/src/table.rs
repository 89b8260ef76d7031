//! The table at the end, and the statistics in it.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use flynn_scenarios::Load;

use crate::ratio::Ratio;

const HEADINGS: [&str; 5] = ["Measurement", "Flynn", "Compared with", "Ratio", "Goal and result"];
/// The last column holds our own goals, which the terminal shows and the performance page omits.
const GOAL_COLUMN: usize = 4;

/// Rows whose label contains one of these texts help to explain another row. Only the terminal shows them.
const DETAILS: [&str; 8] = [
    "idle: ",
    "sleeping apps: ",
    "cached programs",
    "CPU per request",
    "more than by hand",
    "platform's part of",
    "blob store, folder",
    "pause from ",
];

/// Measurements of one thing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Series(Vec<f64>);

impl Series {
    pub(crate) fn push(&mut self, value: f64) {
        self.0.push(value);
    }

    pub(crate) fn push_ms(&mut self, time: Duration) {
        self.push(time.as_secs_f64() * 1000.0);
    }

    /// Returns the value below which `share` (0 to 1) of the measurements lie. Between two measurements, it is interpolated.
    pub(crate) fn quantile(&self, share: f64) -> f64 {
        let mut sorted = self.0.clone();
        sorted.sort_by(f64::total_cmp);
        let Some(last) = sorted.len().checked_sub(1) else { return f64::NAN };

        #[expect(clippy::cast_precision_loss, reason = "a series is far shorter than 2^52")]
        let position = share * last as f64;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a share lies between 0 and 1")]
        let [below, above] = [position.floor(), position.ceil()].map(|index| sorted[index as usize]);
        below + (above - below) * position.fract()
    }

    pub(crate) fn median(&self) -> f64 {
        self.quantile(0.5)
    }

    /// Returns the median, with the lowest and the highest value.
    pub(crate) fn spread(&self) -> String {
        let digits = match self.median() {
            ..10.0 => 2,
            ..1000.0 => 1,
            _ => 0,
        };
        let values = [self.median(), self.quantile(0.0), self.quantile(1.0)];
        let [median, low, high] = values.map(|value| format!("{value:.digits$}"));
        if self.0.len() == 1 { median } else { format!("{median} ({low} to {high})") }
    }

    /// Adds the seconds that `work` takes.
    pub(crate) fn time<T>(&mut self, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let started_at = Instant::now();
        work().inspect(|_| self.push(started_at.elapsed().as_secs_f64()))
    }
}

/// Lines of the table.
#[derive(Debug, Default)]
pub(crate) struct Table {
    rows: Vec<[String; 5]>,
}

impl Table {
    /// A comparison of times or amounts where less is better; `limit` is the largest allowed ratio to the peer.
    pub(crate) fn compare(&mut self, what: &str, ours: &Series, peer: &str, theirs: &Series, limit: f64) {
        let ratio = Ratio::of(&ours.0, &theirs.0);
        let verdict = ratio.verdict(|ratio| ratio <= limit);
        self.rows.push([
            what.to_owned(),
            ours.spread(),
            format!("{peer} {}", theirs.spread()),
            ratio.to_string(),
            format!("≤ {limit} × {verdict}"),
        ]);
    }

    /// A comparison without a goal.
    pub(crate) fn compare_for_information(&mut self, what: &str, ours: &Series, peer: &str, theirs: &Series) {
        self.compare_rate(what, ours, peer, theirs, None);
    }

    /// A comparison of rates where more is better; `goal` is the smallest allowed ratio to the peer, if there is one.
    pub(crate) fn compare_rate(&mut self, what: &str, ours: &Series, peer: &str, theirs: &Series, goal: Option<f64>) {
        let ratio = Ratio::of(&ours.0, &theirs.0);
        let verdict = goal.map(|goal| format!("≥ {goal} × {}", ratio.verdict(|ratio| ratio >= goal)));
        self.rows.push([
            what.to_owned(),
            ours.spread(),
            format!("{peer} {}", theirs.spread()),
            ratio.to_string(),
            verdict.unwrap_or_else(|| "-".to_owned()),
        ]);
    }

    /// A figure with a limit of its own.
    pub(crate) fn bound(&mut self, what: &str, ours: f64, limit: f64) {
        self.bound_median(what, &Series(vec![ours]), limit);
    }

    pub(crate) fn bound_median(&mut self, what: &str, ours: &Series, limit: f64) {
        let verdict = if ours.median() <= limit { "ok" } else { "MISSED" };
        self.rows.push([
            what.to_owned(),
            ours.spread(),
            "-".to_owned(),
            "-".to_owned(),
            format!("≤ {limit} {verdict}"),
        ]);
    }

    /// The failed requests of a load that ran for this long, of which there must be none.
    pub(crate) fn failed_requests(&mut self, load: &Load, time: Duration) {
        let count = |number: usize| f64::from(u32::try_from(number).unwrap_or(u32::MAX));
        let rate = count(load.succeeded) / time.as_secs_f64();
        self.bound(&format!("failed requests meanwhile, at {rate:.0} per second"), count(load.failed.len()), 0.0);
    }

    /// A figure for information.
    pub(crate) fn note(&mut self, what: &str, ours: &str, peer: &str) {
        self.rows.push([what.to_owned(), ours.to_owned(), peer.to_owned(), "-".to_owned(), "-".to_owned()]);
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.rows.extend(other.rows);
    }

    /// Returns the table for the performance page, without goals, details and empty columns.
    pub(crate) fn markdown(&self) -> String {
        let rows: Vec<_> = self.rows.iter().filter_map(published_row).collect();
        let columns: Vec<_> = (0..GOAL_COLUMN).filter(|column| rows.iter().any(|row| row[*column] != "-")).collect();
        let rule = ["---"; GOAL_COLUMN];

        let mut text = markdown_line(&HEADINGS, &columns) + &markdown_line(&rule, &columns);
        for row in &rows {
            text += &markdown_line(row, &columns);
        }
        text
    }

    /// Returns a line that says how many goals are met, or nothing if no row has a goal.
    pub(crate) fn goal_summary(&self) -> String {
        let goals = self.rows.iter().filter(|row| row[GOAL_COLUMN] != "-").count();
        if goals == 0 {
            return String::new();
        }

        let missed = self.rows.iter().filter(|row| row[GOAL_COLUMN].contains("MISSED")).count();
        format!("\nGoals met: {} of {goals}\n", goals - missed)
    }

    /// Returns the whole table for the terminal, with each goal and whether it is met.
    pub(crate) fn render(&self) -> String {
        let head = HEADINGS.map(str::to_uppercase);
        let rows: Vec<_> = std::iter::once(&head).chain(&self.rows).collect();
        let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths: Vec<_> = (0..head.len()).map(width).collect();
        let mut text = String::new();
        for row in rows {
            let mut line = String::new();
            for (cell, width) in row.iter().zip(&widths) {
                let _ = write!(line, "{cell:<width$}  ");
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// Returns the cells of a row as the performance page shows them, or `None` if the row is a detail.
fn published_row(row: &[String; 5]) -> Option<[&str; GOAL_COLUMN]> {
    let [label, ours, theirs, ratio, _goal] = row;
    if DETAILS.iter().any(|detail| label.contains(detail)) {
        return None;
    }

    if theirs == "-" {
        return Some([label, ours, theirs, ratio]);
    }
    // Two ranges beside the ratio's own interval would bury the three figures that a reader compares.
    Some([label, without_range(ours), without_range(theirs), ratio])
}

fn without_range(cell: &str) -> &str {
    cell.split_once(" (").map_or(cell, |(median, _)| median)
}

fn markdown_line(cells: &[&str], columns: &[usize]) -> String {
    let cells: Vec<_> = columns.iter().map(|column| cells[*column]).collect();
    format!("| {} |\n", cells.join(" | "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a table with a goal that is met, a goal that is missed, and a detail.
    fn example() -> Table {
        let mut table = Table::default();
        table.bound_median("push, s", &Series(vec![1.0, 2.0, 3.0]), 5.0);
        table.compare("start, ms", &Series(vec![2.0, 4.0, 6.0]), "runc", &Series(vec![1.0, 2.0, 3.0]), 1.0);
        table.note("idle: router (1)", "9.5 MB", "-");
        table
    }

    #[test]
    fn an_even_number_of_rounds_gives_the_mean_of_the_two_middle_values() {
        assert_eq!(Series(vec![3.0, 1.0]).spread(), "2.00 (1.00 to 3.00)");
        assert_eq!(Series(vec![9.0, 1.0, 2.0, 4.0]).spread(), "3.00 (1.00 to 9.00)");
    }

    #[test]
    fn a_percentile_between_two_measurements_is_interpolated() {
        let series = Series(vec![40.0, 10.0, 20.0]);
        let quantiles = [0.0, 0.25, 0.5, 0.75, 1.0].map(|share| series.quantile(share).to_string());
        assert_eq!(quantiles, ["10", "15", "20", "30", "40"]);
    }

    #[test]
    fn the_page_gets_figures_and_ratios_but_no_goals_or_details() {
        let expected = "| Measurement | Flynn | Compared with | Ratio |\n\
                        | --- | --- | --- | --- |\n\
                        | push, s | 2.00 (1.00 to 3.00) | - | - |\n\
                        | start, ms | 4.00 | runc 2.00 | 2.00 × (2.00 to 2.00) |\n";
        assert_eq!(example().markdown(), expected);
    }

    #[test]
    fn the_terminal_gets_every_row_with_its_goal() {
        let text = example().render();
        for expected in ["≤ 5 ok", "≤ 1 × MISSED", "idle: router (1)"] {
            assert!(text.contains(expected), "{text}");
        }
        assert_eq!(example().goal_summary(), "\nGoals met: 1 of 2\n");
    }
}
