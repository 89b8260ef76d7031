//! Log throughput from a job's output to `flynn log --follow`.

use flynn_harness::ClusterOptions;
use flynn_scenarios::{LogBurst, Platform, User};

use crate::table::{Series, Table};

const LINES: usize = 300_000;
const MAX_ROUNDS: usize = 5;

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = Platform::up(ClusterOptions::default())?;
    let user = User::at(&platform)?;

    let mut rates = Series::default();
    let mut missing = 0;
    for round in 0..rounds.min(MAX_ROUNDS) {
        let burst = LogBurst::follow(&platform, &user, &format!("loud{round}"), LINES, || {})?;
        rates.push(burst.numbers.len() as f64 / burst.time.as_secs_f64());
        missing += LINES.abs_diff(burst.numbers.len());
    }

    table.note("log lines of 100 B per second, from a job to a follower", &rates.spread(), "-");
    table.bound("log lines that the follower missed, in all rounds", missing as f64, 0.0);
    platform.cluster.down()
}
