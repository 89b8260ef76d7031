//! Log throughput from a job's output, through the host's log and the log aggregator, to a following client.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use flynn_harness::{Host, wait_until};
use flynn_types::host::{ContainerConfig, Job};

use crate::fixture::{busybox, client, cluster, idle_job, runtime};
use crate::router::testbed::program;
use crate::table::{Series, Table};

/// Lines of a job, each of 100 bytes.
const LINES: usize = 300_000;
const ROUNDS: usize = 5;
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let artifact = busybox()?;
    let cluster = cluster(1)?;
    let host = cluster.host(0);
    let ip = host.ip().to_string();
    let vars = BTreeMap::from([
        ("DISCOVERD", format!("http://{ip}:1111")),
        ("EXTERNAL_IP", ip),
        ("PORT_0", "80".to_owned()),
        ("PORT_1", "514".to_owned()),
    ]);
    let _aggregator = host.start_program("logaggregator", &program("flynn-system")?, &["logaggregator"], &vars)?;
    wait_until(START_TIMEOUT, "the log aggregator answers", || match host.probe(80, "/.well-known/status") {
        Ok(200) => Ok(()),
        other => Err(other),
    })?;
    let mut rates = Series::default();
    let mut missing = 0;
    for round in 0..rounds.min(ROUNDS) {
        let app = format!("bench{round}");
        // Written at once, as fast as the host takes them.
        let lines = "/tmp/lines";
        let padding = "0".repeat(99 - LINES.to_string().len());
        let command = format!("seq -w 1 {LINES} | sed s/^/{padding}/ > {lines}; exec cat {lines}");
        let job = Job {
            config: ContainerConfig {
                args: ["/bin/sh", "-c", &command].map(str::to_owned).into(),
                ..ContainerConfig::default()
            },
            metadata: BTreeMap::from([("flynn-controller.app".to_owned(), app.clone())]),
            ..idle_job(&host.id(), &artifact)?
        };
        let (rate, received) = follow(host, &app, || Ok(runtime().block_on(client(host)?.add_job(&job))?))?;
        rates.push(rate);
        missing += LINES - received;
    }
    let figures = format!("{:.0} ({:.0} to {:.0})", rates.median(), rates.quantile(0.0), rates.quantile(1.0));
    table.note("log lines of 100 B per second, from a job to a reader", &figures, "-");
    table.note("log lines that the reader missed, in all rounds", &missing.to_string(), "-");
    cluster.down()
}

/// Follows an app's log while a job writes it. Returns lines per second, and the number of lines received.
fn follow(host: Host<'_>, app: &str, start_job: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<(f64, usize)> {
    let url = format!("{}/log/{app}?follow=true", host.url(80)?);
    let mut curl = Command::new("curl").args(["-sSN", &url]).stdout(Stdio::piped()).spawn().context("run curl")?;
    let mut lines = BufReader::new(curl.stdout.take().context("it was asked for")?).lines();
    start_job()?;
    let last = format!("{LINES:06}\"");
    let (mut received, mut since) = (0, None);
    for line in lines.by_ref().map_while(Result::ok) {
        since.get_or_insert_with(Instant::now);
        received += 1;
        if line.contains(&last) {
            break;
        }
    }
    let _ = curl.kill();
    curl.wait()?;
    #[expect(clippy::cast_precision_loss, reason = "a small number")]
    let rate = received as f64 / since.context("no line came")?.elapsed().as_secs_f64();
    Ok((rate, received))
}
