//! Runs the commands in the documentation against a cluster.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use flynn_documents::{IdMap, blocks, console_examples, with_output};
use flynn_scenarios::{Platform, User, busybox_file};

/// If this environment variable is `write`, the pages are updated with the actual output.
const DOCUMENTS_VAR: &str = "FLYNN_DOCUMENTS";

/// The guides for app developers, in reading order.
const GUIDES: [(&str, &str); 4] = [
    ("docs/getting-started/first-app.md", include_str!("../../../../docs/getting-started/first-app.md")),
    ("docs/getting-started/cli.md", include_str!("../../../../docs/getting-started/cli.md")),
    ("docs/apps/deploy.md", include_str!("../../../../docs/apps/deploy.md")),
    ("docs/apps/configure.md", include_str!("../../../../docs/apps/configure.md")),
];

/// Prefixes of the lines to skip. The test already has a client and a cluster, but no login server, cron or external
/// repositories.
const SKIPPED_PREFIXES: [&str; 7] =
    ["script/", "flynn cluster add ", "flynn login", "0 3 * * *", "cd ", "flynn -a gitreceive env", "flynn -a taffy"];

/// This command runs until it is interrupted.
const FOLLOW_LOG: &str = "flynn log -f";

/// Prefixes of read-only commands. They are retried, because their output may lag.
const READ_ONLY_PREFIXES: [&str; 4] = ["curl ", "flynn log", "flynn ps", "flynn volume"];

/// Commands that take longer are reported.
const SLOW_THRESHOLD: Duration = Duration::from_secs(3);

/// Sets up what the pages assume: a git identity, an image archive, a buildpack, and an image that the hosts have.
pub(crate) fn prepare(platform: &Platform, user: &User<'_>, dir: &Path) {
    std::fs::create_dir_all(dir).unwrap();
    // curl resolves all subdomains of `localhost` to loopback.
    let router = format!("echo 'resolve = \"*:80:{}\"' >~/.curlrc", platform.cluster.host(0).ip());
    run_line(user, dir, &router).unwrap();
    run_line(user, dir, "git config --global user.name Ann; git config --global user.email ann@localhost").unwrap();
    run_line(user, dir, crate::images_are_pushed::IMAGE).unwrap();
    run_line(user, dir, crate::streams_survive_restarts::BUILDPACK).unwrap();
    std::fs::copy(busybox_file(), dir.join("busybox.json")).unwrap();
}

/// Runs a page's console examples and returns those whose output differs.
#[expect(clippy::print_stderr, reason = "how long people wait is a result")]
pub(crate) fn commands_print_what_is_shown(user: &User<'_>, dir: &Path, name: &str, page: &str) -> Vec<String> {
    let mut ids = IdMap::default();
    let mut mismatches = Vec::new();
    let mut new = Vec::new();
    for example in console_examples(page) {
        let command = ids.to_actual(&example.command);
        let is_read_only = READ_ONLY_PREFIXES.iter().any(|prefix| command.starts_with(prefix));
        let started_at = Instant::now();
        let end = started_at + flynn_test_support::timeout::seconds(if is_read_only { 10 } else { 0 });
        loop {
            let (Ok(printed) | Err(printed)) = run_line(user, dir, &command);
            if ids.matches(&example.output, &printed) {
                break;
            }
            if Instant::now() >= end {
                ids.pair_in_order(&example.output, &printed);
                mismatches.push(format!("{name}:{}: {command}\n{printed}", example.line));
                new.push((example, ids.to_page(&printed)));
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        if started_at.elapsed() > SLOW_THRESHOLD {
            eprintln!("{:.1} s: {command}", started_at.elapsed().as_secs_f64());
        }
    }
    if std::env::var(DOCUMENTS_VAR).is_ok_and(|mode| mode == "write") {
        let page =
            new.iter().rev().fold(page.to_owned(), |page, (example, output)| with_output(&page, example, output));
        std::fs::write(flynn_test_support::checkout::path(name), page).unwrap();
    }
    mismatches
}

/// Runs the guides' commands in order. Returns the failed ones with their output.
pub(crate) fn guides_can_be_followed(user: &User<'_>, dir: &Path) -> Vec<String> {
    std::fs::create_dir_all(dir).unwrap();
    let code = "mkdir .profile.d; echo 'echo noise' >.profile.d/noise.sh";
    run_line(user, dir, code).unwrap();
    let (mut typed, mut failures) = (Vec::new(), Vec::new());
    for (page, text) in GUIDES {
        for block in blocks(text) {
            for (at, line) in block.text.lines().enumerate() {
                let line = line.split(" #").next().unwrap_or_default().trim().replace("shop", "guide");
                if line.is_empty()
                    || typed.contains(&line)
                    || SKIPPED_PREFIXES.iter().any(|prefix| line.starts_with(prefix))
                {
                    continue;
                }
                let command = match line.as_str() {
                    FOLLOW_LOG => format!("timeout --signal=INT 2 {line} || [ $? = 124 ]"),
                    line => line.to_owned(),
                };
                if let Err(output) = run_line(user, dir, &command) {
                    failures.push(format!("{page}:{}: {line}: {output}", block.line + at + 1));
                }
                typed.push(line);
            }
        }
    }
    assert!(typed.len() > 10, "{typed:?}");
    // The export is intact even though the app's profile prints output.
    for line in [
        "flynn run env | grep COLOUR=red",
        "flynn export -f guide.tar; tar -tf guide.tar | grep layer",
        "flynn deployment | grep complete",
    ] {
        failures.extend(run_line(user, dir, line).err().map(|output| format!("{line}: {output}")));
    }
    failures
}

/// Runs a shell line and returns its output, as `Err` if it fails.
fn run_line(user: &User<'_>, dir: &Path, line: &str) -> Result<String, String> {
    let output = user.shell(dir, line).unwrap().stdin(Stdio::null()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() { Ok(printed) } else { Err(printed) }
}
