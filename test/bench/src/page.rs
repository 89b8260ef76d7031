//! Writes results into `docs/performance.md`. Only the text between a section's two markers is replaced.
//!
//! The page is for users. To publish another benchmark, add its two markers to the page.

use std::fmt::Write as _;
use std::fs;
use std::process::Command;

use anyhow::Context as _;
use flynn_test_support::checkout;

use crate::chart;
use crate::table::Table;

const PAGE: &str = "docs/performance.md";
const CHART: &str = "docs/performance-router.svg";

/// The packages of the programs that Flynn is compared with.
const PEERS: [&str; 7] = ["dnsmasq-base", "git", "haproxy", "nginx", "podman", "runc", "squashfs-tools"];

/// The figures that open the page: a title, the start of the row that has the figure, and the unit.
const HEADLINES: [(&str, &str, &str); 10] = [
    ("From `git push` until a static site answers", "first push of a one-file app", "s"),
    ("Deploying a new release of one job", "deploy of a new release", "s"),
    ("Scaling an app to 200 jobs", "scale to 200 jobs", "s"),
    ("HTTPS throughput of one router worker", "HTTPS, 100 B: requests", "requests/s"),
    ("Pause of database writes when the primary's host dies", "loss of the primary's host", "s"),
    ("Restarting 200 jobs after a power cut", "200 jobs run again", "s"),
    ("Installing a cluster of three hosts", "bundle to a healthy cluster of 3", "s"),
    ("Updating a cluster of three hosts", "update of three hosts", "s"),
    ("Memory of the idle platform on one host", "idle platform, MB", "MB"),
    ("Memory of each idle job", "memory of one of 1,000 idle jobs", "MB"),
];

/// Replaces the section of a benchmark, and updates the summary and the chart.
pub(crate) fn write(name: &str, rounds: usize, table: &Table) -> anyhow::Result<()> {
    let body = format!("`script/bench --rounds {rounds} {name}` on {}.\n\n{}", hardware()?, table.markdown());
    let page = fs::read_to_string(checkout::path(PAGE)).with_context(|| format!("read {PAGE}"))?;
    let page = with_section(&page, name, &body);
    let page = with_section(&page, "summary", &summary(&page)?);
    let page = with_section(&page, "peers", &peer_versions()?);
    fs::write(checkout::path(PAGE), &page).with_context(|| format!("write {PAGE}"))?;

    let svg = chart::draw(&page).context("the page lacks a figure of the router's chart")?;
    fs::write(checkout::path(CHART), svg).with_context(|| format!("write {CHART}"))
}

/// Returns the page unchanged if it has no section of this name.
fn with_section(page: &str, name: &str, body: &str) -> String {
    let begin = format!("<!-- begin {name} -->");
    let end = format!("<!-- end {name} -->");
    match (page.split_once(&begin), page.split_once(&end)) {
        (Some((before, _)), Some((_, after))) => format!("{before}{begin}\n{body}{end}{after}"),
        _ => page.to_owned(),
    }
}

fn summary(page: &str) -> anyhow::Result<String> {
    let mut text = "| Measurement | Flynn |\n| --- | --- |\n".to_owned();
    for (title, label, unit) in HEADLINES {
        let figure = figure(page, label).with_context(|| format!("the summary needs a row {label:?}"))?;
        let _ = writeln!(text, "| {title} | {figure} {unit} |");
    }
    Ok(text)
}

/// Returns Flynn's figure, without its range, from the first row that starts with `label`.
fn figure<'a>(page: &'a str, label: &str) -> Option<&'a str> {
    let (_, row) = page.split_once(&format!("\n| {label}"))?;
    row.split('|').nth(1)?.split_whitespace().next()
}

fn peer_versions() -> anyhow::Result<String> {
    let format = "--showformat=${Package} ${source:Upstream-Version}, ";
    let output = Command::new("dpkg-query").args(["--show", format]).args(PEERS).output().context("run dpkg-query")?;
    let list = String::from_utf8(output.stdout)?;
    Ok(format!("The compared programs are the system's packages: {}.\n", list.trim_end_matches(", ")))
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

    const TWO_SECTIONS: &str =
        "<!-- begin http -->\n1\n<!-- end http -->\n\nAn explanation.\n\n<!-- begin http2 -->\n2\n<!-- end http2 -->\n";

    #[test]
    fn measuring_one_part_again_keeps_the_figures_of_the_others() {
        assert_eq!(with_section(TWO_SECTIONS, "http", "3\n"), TWO_SECTIONS.replace("\n1\n", "\n3\n"));
    }

    #[test]
    fn a_benchmark_without_a_section_is_not_published() {
        assert_eq!(with_section(TWO_SECTIONS, "scheduler", "3\n"), TWO_SECTIONS);
    }

    #[test]
    fn the_page_names_every_benchmark() {
        let page = fs::read_to_string(checkout::path(PAGE)).unwrap();
        let sized = crate::SIZED.iter().map(|(name, ..)| name);
        for name in crate::ALL.iter().map(|(name, _)| name).chain(sized) {
            let has_section = page.contains(&format!("<!-- begin {name} -->"));
            assert!(has_section || page.contains(&format!("`{name}`")), "{name}");
        }
    }

    #[test]
    fn the_committed_summary_shows_the_figures_of_the_page() {
        let page = fs::read_to_string(checkout::path(PAGE)).unwrap();
        assert_eq!(with_section(&page, "summary", &summary(&page).unwrap()), page);
    }
}
