//! Compares the router with nginx and HAProxy from Debian: as many workers, the same headers, the same backend, in turns.
//!
//! Every case prints the highest rate. Processor time and latency are compared at a fixed rate, where all proxies do the
//! same work.

mod changes;
mod cores;
pub(crate) mod load;
mod memory;
pub(crate) mod testbed;
mod thousands;

use anyhow::ensure;
use cores::Cores;
use load::{Load, Run, STEADY_RATE};
use testbed::{Proxy, Testbed};

use crate::table::{Series, Table};

/// Seconds of each run at the highest rate, and at a fixed rate.
const SECONDS: u32 = 2;
const STEADY_SECONDS: u32 = 10;

/// Name, load and target.
type Case = (&'static str, Load, Target);

const HTTP: [Case; 2] = [
    ("HTTP, 100 B", Load::KeepAlive, Target { tls: false, path: "/100" }),
    ("HTTP, 10 KB", Load::KeepAlive, Target { tls: false, path: "/10k" }),
];
const TLS: [Case; 2] = [
    ("HTTPS, 100 B", Load::KeepAlive, Target { tls: true, path: "/100" }),
    ("new TLS connections", Load::NewConnections, Target { tls: true, path: "/100" }),
];
const HTTP2: [Case; 2] = [
    ("HTTP/2, 100 B", Load::Http2, Target { tls: true, path: "/100" }),
    ("HTTP/2, 10 KB", Load::Http2, Target { tls: true, path: "/10k" }),
];

struct Target {
    tls: bool,
    path: &'static str,
}

pub(crate) fn idle_websockets(_: usize, table: &mut Table) -> anyhow::Result<()> {
    memory::websockets(&Testbed::start()?, table)
}

pub(crate) fn http(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    compare(&HTTP, 1, rounds, table)
}

pub(crate) fn tls(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    compare(&TLS, 1, rounds, table)
}

pub(crate) fn http2(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    compare(&HTTP2, 1, rounds, table)
}

pub(crate) fn two_workers(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    compare(&[("two workers, HTTP, 100 B", Load::KeepAlive, Target { tls: false, path: "/100" })], 2, rounds, table)
}

pub(crate) fn changes(_: usize, table: &mut Table) -> anyhow::Result<()> {
    changes::visible(table)?;
    changes::under_load(&Testbed::start()?, table)
}

pub(crate) fn thousands(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    thousands::measure(&Testbed::start()?, rounds, table)
}

fn compare(cases: &[Case], workers: usize, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let cores = Cores::divide(workers)?;
    let testbed = Testbed::with_workers(workers)?;
    for process in testbed.proxies.iter().flat_map(Proxy::processes) {
        cores.pin_proxy(process)?;
    }

    for (name, load, target) in cases {
        let fastest = run_rounds(&testbed, *load, target, rounds, SECONDS)?;
        report(table, name, &testbed.proxies, &fastest);

        match load.steady() {
            Some(load) => {
                let steady = run_rounds(&testbed, load, target, rounds, STEADY_SECONDS)?;
                report_costs(table, &format!("{name}, {STEADY_RATE} per second"), &testbed.proxies, &steady);
            }
            None => report_costs(table, name, &testbed.proxies, &fastest),
        }
    }
    Ok(())
}

/// Returns the results of each proxy.
fn run_rounds(
    testbed: &Testbed,
    load: Load,
    target: &Target,
    rounds: usize,
    seconds: u32,
) -> anyhow::Result<Vec<Results>> {
    let mut results: Vec<Results> = testbed.proxies.iter().map(|_| Results::default()).collect();
    for round in 0..rounds {
        // Each round begins with another proxy.
        for (index, proxy) in testbed.proxies.iter().enumerate().cycle().skip(round).take(testbed.proxies.len()) {
            let url = proxy.url(target.tls, target.path);
            results[index].push(&load.run(&url, &proxy.processes(), seconds, &testbed.dir)?)?;
        }
    }
    Ok(results)
}

#[derive(Default)]
struct Results {
    rate: Series,
    p50: Series,
    p99: Series,
    cpu: Series,
}

impl Results {
    fn push(&mut self, run: &Run) -> anyhow::Result<()> {
        ensure!(run.failed == 0, "{} requests failed", run.failed);
        self.rate.push(run.per_second);
        self.p50.push(run.p50_ms);
        self.p99.push(run.p99_ms);
        self.cpu.push(run.cpu_us);
        Ok(())
    }

    fn latencies(&self) -> String {
        format!("{:.2} / {:.2} ms, {:.1} µs", self.p50.median(), self.p99.median(), self.cpu.median())
    }
}

/// Ours is the last proxy.
fn report(table: &mut Table, name: &str, proxies: &[Proxy], results: &[Results]) {
    let Some((ours, others)) = results.split_last() else { return };
    for (proxy, theirs) in proxies.iter().zip(others) {
        let goal = Some(if proxy.name == "nginx" { 1.2 } else { 1.0 });
        table.compare_rate(&format!("{name}: requests per second"), &ours.rate, proxy.name, &theirs.rate, goal);
        let theirs = format!("{} {}", proxy.name, theirs.latencies());
        table.note(&format!("{name}: p50 / p99, CPU per request"), &ours.latencies(), &theirs);
    }
}

/// Compares each figure with that of the peer that is better at it. Ours is the last proxy.
fn report_costs(table: &mut Table, name: &str, proxies: &[Proxy], results: &[Results]) {
    let Some((ours, others)) = results.split_last() else { return };
    let mut compare = |what: &str, figure: fn(&Results) -> &Series, limit: f64| {
        let peers = proxies.iter().zip(others.iter().map(figure));
        if let Some((proxy, best)) = peers.min_by(|(_, one), (_, other)| one.median().total_cmp(&other.median())) {
            table.compare(&format!("{name}: {what}"), figure(ours), proxy.name, best, limit);
        }
    };

    compare("CPU time of a request, µs", |results| &results.cpu, 0.95);
    compare("p99, ms", |results| &results.p99, 1.0);
}
