//! Draws the router beside nginx and HAProxy as an SVG bar chart.
//!
//! The figures come from the performance page, so the chart stays complete when a run measures only some workloads.

use std::fmt::Write as _;

const WORKLOADS: [&str; 6] =
    ["HTTP, 100 B", "HTTP, 10 KB", "HTTPS, 100 B", "HTTP/2, 100 B", "HTTP/2, 10 KB", "new TLS connections"];
/// The name and colour of each bar in a group.
const PROXIES: [(&str, &str); 3] = [("Flynn", "#1f6feb"), ("nginx", "#6e7781"), ("HAProxy", "#afb8c1")];
const TITLE: &str = "Requests per second with one worker (more is better)";

const WIDTH: usize = 760;
const TITLE_HEIGHT: usize = 56;
const ROW_HEIGHT: usize = 18;
/// A group has a row for each proxy, and an empty row.
const GROUP_HEIGHT: usize = (PROXIES.len() + 1) * ROW_HEIGHT;
const BARS_LEFT: usize = 250;
const LONGEST_BAR: f64 = 440.0;

/// Returns the chart, or `None` if the page lacks one of its figures.
pub(crate) fn draw(page: &str) -> Option<String> {
    let mut groups = Vec::new();
    for workload in WORKLOADS {
        let (flynn, nginx) = medians(page, workload, "nginx")?;
        let (_, haproxy) = medians(page, workload, "HAProxy")?;
        groups.push((workload, [flynn, nginx, haproxy]));
    }
    let highest = groups.iter().flat_map(|(_, rates)| *rates).fold(1.0, f64::max);

    // The background keeps the text readable on a dark page.
    let height = TITLE_HEIGHT + groups.len() * GROUP_HEIGHT;
    let mut svg = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"
  font-family="sans-serif" font-size="13">
<rect width="{WIDTH}" height="{height}" fill="white"/>
<text x="16" y="30" font-size="16" font-weight="bold">{TITLE}</text>
"#
    );

    for (index, (workload, rates)) in groups.into_iter().enumerate() {
        let mut top = TITLE_HEIGHT + index * GROUP_HEIGHT;
        let _ = writeln!(svg, r#"<text x="16" y="{top}" dy="12" font-weight="bold">{workload}</text>"#);

        for ((name, colour), rate) in PROXIES.into_iter().zip(rates) {
            let length = rate / highest * LONGEST_BAR;
            let _ = writeln!(
                svg,
                r#"<g transform="translate({BARS_LEFT} {top})">
  <text x="-8" y="12" text-anchor="end">{name}</text>
  <rect width="{length:.0}" height="15" fill="{colour}"/>
  <text x="{length:.0}" dx="6" y="12">{rate:.0}</text>
</g>"#
            );
            top += ROW_HEIGHT;
        }
    }
    Some(svg + "</svg>\n")
}

/// Returns the median rates of Flynn and of another proxy, from the table row that compares the two.
fn medians(page: &str, workload: &str, proxy: &str) -> Option<(f64, f64)> {
    let label = format!("| {workload}: requests per second | ");
    let separator = format!(" | {proxy} ");
    let (ours, theirs) = page.lines().find_map(|line| line.strip_prefix(&label)?.split_once(&separator))?;
    Some((first_number(ours)?, first_number(theirs)?))
}

fn first_number(cell: &str) -> Option<f64> {
    cell.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_proportional_to_the_medians() {
        let mut page = String::new();
        for workload in WORKLOADS {
            for theirs in ["nginx 100.0 (1.0 to 900.0)", "HAProxy 400.0"] {
                writeln!(page, "| {workload}: requests per second | 200.0 (2.0 to 800.0) | {theirs} |").unwrap();
            }
        }

        let svg = draw(&page).unwrap();
        for (name, length) in [("Flynn", 220), ("nginx", 110), ("HAProxy", 440)] {
            let bar = format!("{name}</text>\n  <rect width=\"{length}\"");
            assert_eq!(svg.matches(&bar).count(), WORKLOADS.len(), "{name}");
        }
        assert_eq!(draw(&page.replacen("HAProxy", "other", 1)), None);
    }

    #[test]
    fn the_committed_chart_shows_the_figures_of_the_page() {
        let svg = draw(include_str!("../../../docs/performance.md")).unwrap();
        assert_eq!(svg, include_str!("../../../docs/performance-router.svg"));
    }
}
