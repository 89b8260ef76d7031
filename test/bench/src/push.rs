//! Times `git push` of a one-file site until it responds, and the build's share of that. The buildpack does almost
//! nothing, so the build time is the platform's overhead.

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use flynn_harness::ClusterOptions;
use flynn_scenarios::{Platform, User};

use crate::poll;
use crate::table::{Series, Table};

/// Apps that are made. Each takes a few seconds.
const APPS: usize = 5;

/// 300 MB in 20,000 files that do not compress. Git would look for similar ones for more than a minute, before it sends
/// anything.
const LARGE: &str = "git config pack.window 0; mkdir files; head -c 300M /dev/urandom | split -b 15k -a 5 -d - files/";

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = Platform::up(ClusterOptions::default())?;
    let user = User::at(&platform)?;
    let [mut first, mut change, mut build] = [(); 3].map(|()| Series::default());
    // The first one mounts the images' layers.
    for round in 0..=rounds.min(APPS) {
        let name = format!("site{round}");
        let site = Site::new(&platform, &user, &name)?;
        for (content, times) in [("one", &mut first), ("two", &mut change)] {
            let (total, built) = site.push(content)?;
            if round > 0 {
                times.push(total);
                build.push(built);
            }
        }
    }
    table.bound("push of a new app of one file to its answer, s", first.median(), 5.0);
    table.bound("push of a change of it to its answer, s", change.median(), 5.0);
    table.bound("platform's part of a build, s", build.median(), 2.0);

    let large = Site::new(&platform, &user, "large")?;
    large.run(LARGE)?;
    table.bound("push of 300 MB in 20,000 files to its answer, s", large.push("one")?.0, 60.0);
    table.bound("push of a change of one of them, s", large.push("two")?.0, 45.0);
    platform.cluster.down()
}

/// An app and its git repository.
struct Site<'a> {
    platform: &'a Platform,
    user: &'a User<'a>,
    name: &'a str,
    dir: PathBuf,
}

impl<'a> Site<'a> {
    fn new(platform: &'a Platform, user: &'a User<'a>, name: &'a str) -> anyhow::Result<Self> {
        let dir = platform.cluster.dir().join(name);
        std::fs::create_dir_all(&dir)?;
        let site = Self { platform, user, name, dir };
        site.run("git init -q -b main; git config user.name P; git config user.email p@localhost")?;
        site.run(&format!("flynn create {name}"))?;
        Ok(site)
    }

    fn run(&self, line: &str) -> anyhow::Result<String> {
        let output = self.user.shell(&self.dir, line)?.output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "{line}: {text}");
        Ok(text)
    }

    /// Returns the seconds until the app serves `content`, and the seconds that the build took.
    fn push(&self, content: &str) -> anyhow::Result<(f64, f64)> {
        self.run(&format!("echo {content} >index.html; git add -A; git commit -qm {content}"))?;
        let started_at = Instant::now();
        let output = self.run("git push flynn main")?;
        poll::wait_for_response(self.platform, self.name, content)?;
        let total = started_at.elapsed().as_secs_f64();
        Ok((total, build_seconds(&output).with_context(|| format!("no time of the build in:\n{output}"))?))
    }
}

/// Parses the last line of a push: `(build 1.2 s, deployment 0.8 s)`.
fn build_seconds(output: &str) -> Option<f64> {
    output.rsplit_once("(build ")?.1.split_once(" s,")?.0.parse().ok()
}
