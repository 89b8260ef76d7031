//! From a bundle on fresh servers to a healthy cluster, and the update of three hosts under load.

use std::time::{Duration, Instant};

use anyhow::ensure;
use flynn_scenarios::{CHANGE_TIMEOUT, Servers, under_load_via, while_writing};

use crate::failover::CLIENTS;
use crate::table::Table;

const FIRST: &str = "v20270101.0";
const SECOND: &str = "v20270201.0";

pub(crate) fn measure(_rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    install(1, 60.0, table)?.platform.cluster.down()?;
    let servers = install(3, 90.0, table)?;
    update(&servers, table)?;
    servers.platform.cluster.down()
}

fn install(hosts: usize, limit: f64, table: &mut Table) -> anyhow::Result<Servers> {
    let servers = Servers::boot(hosts)?;
    servers.release(FIRST)?;
    // Writing the release back would slow the servers' disk down.
    rustix::fs::sync();
    let started_at = Instant::now();
    std::thread::scope(|scope| {
        let servers = &servers;
        let installers: Vec<_> = (0..hosts).map(|host| scope.spawn(move || servers.install(host, FIRST))).collect();
        installers.into_iter().try_for_each(|installer| installer.join().expect("no panic").map(drop))
    })?;
    servers.bootstrap()?;
    table.bound(&format!("bundle to a healthy cluster of {hosts}, s"), started_at.elapsed().as_secs_f64(), limit);
    Ok(servers)
}

fn update(servers: &Servers, table: &mut Table) -> anyhow::Result<()> {
    let platform = &servers.platform;
    servers.wait_for_one_version()?;
    let shop = servers.start_shop()?;
    servers.release(SECOND)?;
    rustix::fs::sync();
    let command = format!("flynn-host update --tarball {SECOND}/flynn-{SECOND}.tar");
    let started_at = Instant::now();
    let ((output, load), writes) = while_writing(platform, &shop, &[0, 1, 2], |writer| {
        under_load_via(platform, &CLIENTS, "shop", || {
            servers.run(0, &command).and_then(|_| writer.wait_for_new_write(CHANGE_TIMEOUT))
        })
    });
    let elapsed = started_at.elapsed();
    output?;
    ensure!(writes.lost(platform, &shop)?.is_empty(), "the update lost writes");
    table.bound("update of three hosts, s", elapsed.as_secs_f64(), 180.0);
    table.failed_requests(&load, elapsed);
    let paused = format!("sum of {} pauses of writes above 0.25 s, s", writes.pauses.len());
    table.bound(&paused, writes.pauses.iter().sum::<Duration>().as_secs_f64(), 2.0);
    Ok(())
}
