//! Writes results into `docs/performance.md`, which has one section for each measurement.

use std::fs;

use anyhow::Context as _;

use crate::table::Table;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/performance.md");

/// Replaces the section of a measurement, or adds it.
pub(crate) fn write(name: &str, rounds: usize, table: &Table) -> anyhow::Result<()> {
    let body = format!("`script/bench --rounds {rounds} {name}` on {}.\n\n{}", hardware()?, table.markdown());
    let page = fs::read_to_string(PAGE).with_context(|| format!("read {PAGE}"))?;
    fs::write(PAGE, with_section(&page, name, &body)).with_context(|| format!("write {PAGE}"))
}

fn with_section(page: &str, name: &str, body: &str) -> String {
    let heading = format!("\n## {name}\n");
    let (before, rest) = page.split_once(&heading).unwrap_or((page, ""));
    let after = rest.find("\n## ").map_or("", |next| &rest[next..]);
    format!("{before}{heading}\n{body}{after}")
}

fn hardware() -> anyhow::Result<String> {
    let field = |file: &str, name: &str| {
        let text = fs::read_to_string(file).ok()?;
        text.lines().find_map(|line| Some(line.strip_prefix(name)?.split_once(':')?.1.trim().to_owned()))
    };
    let processor = field("/proc/cpuinfo", "model name").unwrap_or_else(|| std::env::consts::ARCH.to_owned());
    let memory = field("/proc/meminfo", "MemTotal").context("read /proc/meminfo")?;
    let gib = memory.trim_end_matches(" kB").parse::<u64>()?.div_ceil(1 << 20);
    Ok(format!("{} cores of {processor} with {gib} GiB", std::thread::available_parallelism()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measuring_one_part_again_keeps_the_figures_of_the_others() {
        let page = with_section(&with_section("# Page\n", "http", "1\n"), "http2", "2\n");
        assert_eq!(with_section(&page, "http", "3\n"), "# Page\n\n## http\n\n3\n\n## http2\n\n2\n");
    }
}
