//! Follows the log of a job that writes faster than anybody can read.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};

use crate::{Node, Platform, User};

const SIGUSR1: i32 = 10;

/// The numbered lines of a job that `flynn log --follow` has printed.
pub struct LogBurst {
    pub numbers: Vec<usize>,
    /// From the job's signal until the last line.
    pub time: Duration,
}

impl LogBurst {
    /// Has a new app write this many lines of 100 bytes at once. The follower reads nothing until `stall` has returned.
    pub fn follow(
        platform: &Platform,
        user: &User<'_>,
        name: &str,
        count: usize,
        stall: impl FnOnce(),
    ) -> anyhow::Result<Self> {
        let app = platform.create_app(name)?;
        let script = format!(
            "seq {count} | awk '{{ printf \"%099d\\n\", $1 }}' >/tmp/lines; trap 'cat /tmp/lines' USR1; echo ready
            while sleep 0.01; do :; done"
        );
        let process = serde_json::json!({ "args": ["/bin/sh", "-c", script] });
        let release = platform.release_of(&app, crate::busybox(), process)?;
        platform.set_release(&app, &release)?;
        platform.scale(&app, &release, "web", 1)?;

        let mut follower = user.shell(&platform.cluster.dir(), &format!("exec flynn -a {name} log -f -n 10"))?;
        let mut follower = follower.stdout(Stdio::piped()).spawn()?;
        let mut lines =
            BufReader::new(follower.stdout.take().context("stdout is piped")?).lines().map_while(Result::ok);
        lines.find(|line| line.ends_with(" ready")).context("the job has not started")?;

        let job = platform.jobs(&app)?.pop().context("the app has no job")?;
        let started_at = Instant::now();
        crate::block_on(Node::of(platform.cluster.host_named(&job.host_id)?).api().signal_job(&job.id, SIGUSR1))?;
        stall();

        let mut numbers = Vec::new();
        for line in lines {
            numbers.extend(line.rsplit(' ').next().and_then(|word| word.parse::<usize>().ok()));
            if numbers.last() == Some(&count) {
                follower.kill()?;
                follower.wait()?;
                return Ok(Self { numbers, time: started_at.elapsed() });
            }
        }
        bail!("the follower has ended with {} after {} lines", follower.wait()?, numbers.len())
    }
}
