//! A cluster of 200 hosts, 2,000 apps, 10,000 jobs and a million events, beside the same cluster at a tenth of that size.

mod company;
mod host;
mod routers;

use std::time::Duration;

use anyhow::ensure;
use flynn_harness::ClusterOptions;
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, server};

use self::company::Company;
use crate::discovery::cpu_times;
use crate::table::{Series, Table};

const HOSTS: usize = 200;
/// A fault takes up to half a minute.
const MAX_FAULTS: usize = 3;
/// Each round gives the commands to this many apps.
const APPS_PER_ROUND: usize = 5;
const CPU_SAMPLE_DURATION: Duration = Duration::from_secs(5);
const COMMANDS: [&str; 3] = ["ps", "release", "env set"];

#[derive(Default)]
struct Results {
    commands: [Series; 3],
    deployments: Series,
    daemon_cpu: Series,
    host_losses: Series,
    scheduler_restarts: Series,
}

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    const PEER: &str = "a tenth";
    let platform = Platform::up(ClusterOptions::default())?;
    let mut company = Company::on(&platform)?;
    let small = measure_at(&mut company, HOSTS / 10, rounds)?;
    let large = measure_at(&mut company, HOSTS, rounds)?;
    drop(company);

    for (index, command) in COMMANDS.into_iter().enumerate() {
        table.compare(&format!("flynn {command}, ms"), &large.commands[index], PEER, &small.commands[index], 1.5);
    }
    table.compare("deployment of five jobs, s", &large.deployments, PEER, &small.deployments, 1.5);
    table.compare("the real daemon, % of a core", &large.daemon_cpu, PEER, &small.daemon_cpu, 10.0);
    table.compare(
        "loss of ten hosts until their jobs run again, s",
        &large.host_losses,
        PEER,
        &small.host_losses,
        10.0,
    );
    table.compare("restart of the scheduler, s", &large.scheduler_restarts, PEER, &small.scheduler_restarts, 10.0);
    platform.cluster.down()
}

fn measure_at(company: &mut Company<'_>, hosts: usize, rounds: usize) -> anyhow::Result<Results> {
    company.grow_to(hosts)?;
    let platform = company.platform;
    let mut results = Results::default();

    for _ in 0..rounds.min(MAX_FAULTS) {
        let before = cpu_times(&platform.cluster)?[0];
        std::thread::sleep(CPU_SAMPLE_DURATION);
        results
            .daemon_cpu
            .push((cpu_times(&platform.cluster)?[0] - before) / CPU_SAMPLE_DURATION.as_secs_f64() * 100.0);
    }

    for app in company.apps.iter().rev().take(rounds * APPS_PER_ROUND) {
        for (command, times) in COMMANDS.into_iter().zip(&mut results.commands) {
            times.push_ms(company.time(&format!(
                "flynn -a {} {}",
                app.name,
                command.replace("set", "set COLOUR=blue")
            ))?);
        }

        let release = platform.release(app, &server("two"))?;
        let status = results
            .deployments
            .time(|| platform.wait_until_deployed(&platform.start_deploy(app, &release)?, CHANGE_TIMEOUT))?;
        ensure!(status == "complete", "the deployment ended as {status}");
    }

    for _ in 0..rounds.min(MAX_FAULTS) {
        results.host_losses.time(|| company.lose_hosts(hosts / 20))?;
        company.add_hosts(hosts / 20)?;
        company.wait_until_all_jobs_are_recorded()?;
        results.scheduler_restarts.time(|| company.restart_scheduler())?;
    }
    Ok(results)
}
