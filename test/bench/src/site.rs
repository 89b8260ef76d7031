//! An app that a benchmark pushes.

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use flynn_scenarios::{Platform, User};

use crate::poll;
use crate::shop::COMMAND_TIMEOUT;

/// An app and its git repository.
pub(crate) struct Site<'a> {
    platform: &'a Platform,
    user: &'a User<'a>,
    name: &'a str,
    pub(crate) dir: PathBuf,
}

/// In seconds.
pub(crate) struct PushTimes {
    /// From the start of the push until the app serves the new code.
    pub(crate) answer: f64,
    pub(crate) end: f64,
    pub(crate) build: f64,
}

impl<'a> Site<'a> {
    pub(crate) fn new(platform: &'a Platform, user: &'a User<'a>, name: &'a str) -> anyhow::Result<Self> {
        let dir = platform.cluster.dir().join(name);
        std::fs::create_dir_all(&dir)?;
        let site = Self { platform, user, name, dir };
        site.run("git init -q -b main; git config user.name P; git config user.email p@localhost")?;
        site.run(&format!("flynn create {name}"))?;
        Ok(site)
    }

    pub(crate) fn run(&self, line: &str) -> anyhow::Result<String> {
        let output = self.user.shell_with_timeout(&self.dir, line, COMMAND_TIMEOUT)?.output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "{line}: {text}");
        Ok(text)
    }

    /// Pushes a page with this content.
    pub(crate) fn push(&self, content: &str) -> anyhow::Result<PushTimes> {
        self.run(&format!("echo {content} >index.html; git add -A; git commit -qm {content}"))?;
        let started_at = Instant::now();
        // The push goes on after the first answer: it stops the old job and stores the repository.
        let (output, total) = std::thread::scope(|scope| {
            let push = scope.spawn(|| self.run("git push flynn main"));
            let answered = poll::wait_for_response(self.platform, self.name, content);
            let total = started_at.elapsed().as_secs_f64();
            let output = push.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            answered.map(|()| (output, total))
        })?;
        let build = build_seconds(&output).with_context(|| format!("no time of the build in:\n{output}"))?;
        Ok(PushTimes { answer: total, end: started_at.elapsed().as_secs_f64(), build })
    }
}

/// Parses the last line of a push: `(build 1.2 s, deployment 0.8 s)`.
pub(crate) fn build_seconds(output: &str) -> Option<f64> {
    output.rsplit_once("(build ")?.1.split_once(" s,")?.0.parse().ok()
}
