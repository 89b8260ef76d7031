//! Measures planning time for 1,000 hosts by running the scheduler crate's benchmark example.

use std::process::Command;

use anyhow::Context as _;

use crate::table::Table;

/// Labels in the example's output, and their goals in milliseconds.
const GOALS: [(&str, f64); 2] = [("full plan", 100.0), ("one event", 1.0)];

pub(crate) fn measure(_rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let own = std::env::current_exe()?;
    let example = own.parent().context("this program has no folder")?.join("examples/bench_scheduler");
    let output = Command::new(&example).output();
    let output = output.with_context(|| format!("run {}: run script/bench, which builds it", example.display()))?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    for line in text.lines() {
        let (what, millis) = figure(line).with_context(|| format!("no figure: {line}"))?;
        let goal = GOALS.iter().find(|(name, _)| what.contains(name)).with_context(|| format!("no goal: {what}"))?;
        table.bound(&format!("scheduler, 100,000 jobs, {what}, ms"), millis, goal.1);
    }
    Ok(())
}

/// `<what>   <median> ms  (<least> … <most>)`
fn figure(line: &str) -> Option<(&str, f64)> {
    let (what, median) = line.split_once(" ms ")?.0.rsplit_once(' ')?;
    Some((what.trim(), median.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_of_the_example_are_understood() {
        let line = "1,000 formations of 100: full plan, all jobs run                 12.345 ms  (11.000 … 13.000)";
        assert_eq!(figure(line), Some(("1,000 formations of 100: full plan, all jobs run", 12.345)));
        assert_eq!(figure("thread 'main' panicked"), None);
    }
}
