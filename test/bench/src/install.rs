//! From a bundle on fresh servers to a healthy cluster, and the update of three hosts under load.

use std::time::{Duration, Instant};

use anyhow::ensure;
use chrono::{DateTime, Utc};
use flynn_scenarios::{CHANGE_TIMEOUT, Load, Pause, Servers, under_load_via, while_writing};

use crate::failover::CLIENTS;
use crate::table::{Series, Table};

const FIRST: &str = "v20270101.0";
const SECOND: &str = "v20270201.0";

/// A round takes minutes.
const MAX_ROUNDS: usize = 3;

#[derive(Default)]
struct Updates {
    times: Series,
    pause_sums: Series,
    longest_pauses: Series,
    pauses: Vec<Pause>,
    load: Load,
    total_time: Duration,
}

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let [mut one, mut three] = <[Series; 2]>::default();
    let mut updates = Updates::default();
    for _ in 0..rounds.min(MAX_ROUNDS) {
        install(1, &mut one)?.platform.cluster.down()?;
        let servers = install(3, &mut three)?;
        update(&servers, &mut updates)?;
        servers.platform.cluster.down()?;
    }

    table.bound_median("bundle to a healthy cluster of 1, s", &one, 60.0);
    table.bound_median("bundle to a healthy cluster of 3, s", &three, 90.0);
    table.bound_median("update of three hosts, s", &updates.times, 180.0);
    table.failed_requests(&updates.load, updates.total_time);
    table.bound_median("sum of an update's pauses of writes above 0.25 s, s", &updates.pause_sums, 1.5);
    table.note("the longest of these pauses, s", &updates.longest_pauses.spread(), "-");
    for pause in &updates.pauses {
        let time_of_day = DateTime::<Utc>::from(pause.started_at).format("%T%.3f");
        table.note(&format!("pause from {time_of_day} UTC, s"), &format!("{:.2}", pause.length.as_secs_f64()), "-");
    }
    Ok(())
}

fn install(hosts: usize, times: &mut Series) -> anyhow::Result<Servers> {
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
    times.push(started_at.elapsed().as_secs_f64());
    Ok(servers)
}

fn update(servers: &Servers, updates: &mut Updates) -> anyhow::Result<()> {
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

    updates.times.push(elapsed.as_secs_f64());
    updates.pause_sums.push(writes.pauses.iter().map(|pause| pause.length.as_secs_f64()).sum());
    updates.longest_pauses.push(writes.longest_pause.as_secs_f64());
    updates.pauses.extend(writes.pauses);
    updates.load.succeeded += load.succeeded;
    updates.load.failed.extend(load.failed);
    updates.total_time += elapsed;
    Ok(())
}
