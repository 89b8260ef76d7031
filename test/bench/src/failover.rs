//! The pause of writes when the host of the database's primary is drained, and when it loses power.

use anyhow::{anyhow, ensure};
use flynn_harness::ClusterOptions;
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, under_load_via, while_writing};
use flynn_types::controller::App;

use crate::table::{Series, Table};

/// The routers of the clients, each of which sends up to 100 requests per second.
pub(crate) const CLIENTS: [usize; 7] = [0, 1, 2, 0, 1, 2, 0];

/// Each round is two drains and one loss of power.
pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = Platform::up(ClusterOptions { hosts: 3, ..ClusterOptions::default() })?;
    let shop = platform.start_shop(&Platform::image("slugrunner")?, 3)?;

    let drains = 2 * rounds;
    let started_at = std::time::Instant::now();
    let (planned, load) = under_load_via(&platform, &CLIENTS, "shop", || pauses(&platform, &shop, drains, drain));
    table.bound_median(&format!("drain of the primary's host: pause of writes, median of {drains}, s"), &planned?, 0.5);
    table.failed_requests(&load, started_at.elapsed());

    let unplanned = pauses(&platform, &shop, rounds, cut_power)?;
    table.note(
        &format!("loss of the primary's host: pause of writes, median of {rounds}, s"),
        &unplanned.spread(),
        "-",
    );
    table.bound("the longest of these pauses, s", unplanned.quantile(1.0), 6.0);
    platform.cluster.down()
}

type Fault = fn(&Platform, usize) -> anyhow::Result<()>;

/// Returns the longest pause of each round.
fn pauses(platform: &Platform, app: &App, rounds: usize, fault: Fault) -> anyhow::Result<Series> {
    let mut pauses = Series::default();
    for _ in 0..rounds {
        platform.wait_until_converged(CHANGE_TIMEOUT)?;
        let primary = platform.database().ok().and_then(|state| state.primary).ok_or_else(|| anyhow!("no primary"))?;
        let index = platform.host_of(&primary);
        let others: Vec<_> = (0..platform.cluster.len()).filter(|host| *host != index).collect();
        platform.use_router_of(others[0]);
        let (result, writes) = while_writing(platform, app, &others, |writer| {
            writer.wait_for_new_write(CHANGE_TIMEOUT)?;
            fault(platform, index)?;
            writer.wait_for_new_write(CHANGE_TIMEOUT)
        });
        result?;
        ensure!(writes.lost(platform, app)?.is_empty(), "writes were lost");
        pauses.push(writes.longest_pause.as_secs_f64());
        let host = platform.cluster.host(index);
        if host.is_up() { host.output(["flynn-host", "drain", "--undo", &host.id()]).map(drop)? } else { host.start()? }
    }
    Ok(pauses)
}

fn drain(platform: &Platform, index: usize) -> anyhow::Result<()> {
    let host = platform.cluster.host(index);
    host.output(["timeout", "120", "flynn-host", "drain", &host.id()]).map(drop)
}

fn cut_power(platform: &Platform, index: usize) -> anyhow::Result<()> {
    platform.cluster.host(index).kill()
}
