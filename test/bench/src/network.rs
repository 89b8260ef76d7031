//! The encrypted tunnel beside plain VXLAN, on two clusters of three hosts, and the switch from one to the other.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use flynn_harness::{Cluster, ClusterOptions, Host, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, wait_until_formed, wait_until_networked};

use crate::router::load::wrk;
use crate::table::{Series, Table};

const RUN_DURATION: Duration = Duration::from_secs(2);
const PEER: &str = "VXLAN";

#[derive(Default)]
struct Figures {
    megabits: Series,
    round_trip_us: Series,
    requests: Series,
}

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platforms = [platform("")?, platform(r#""--no-encryption""#)?];
    let mut figures = [Figures::default(), Figures::default()];
    for _ in 0..rounds {
        for (platform, figures) in platforms.iter().zip(&mut figures) {
            figures.megabits.push(throughput(connect(&platform.cluster)?)?);
            let started_at = Instant::now();
            figures
                .round_trip_us
                .push(round_trips(connect(&platform.cluster)?, || started_at.elapsed() > RUN_DURATION)?.median());
            figures.requests.push(requests_per_second(platform.cluster.host(0))?);
        }
    }
    let [ours, plain] = &figures;
    table.compare_rate("one TCP stream between two hosts, Mbit/s", &ours.megabits, PEER, &plain.megabits, None);
    table.compare_rate("round trip between two hosts, µs", &ours.round_trip_us, PEER, &plain.round_trip_us, None);
    table.compare_rate(
        "router with jobs on three hosts: requests per second",
        &ours.requests,
        PEER,
        &plain.requests,
        None,
    );
    let [encrypted, plain] = platforms;
    encrypted.cluster.down()?;
    table.bound("switch to encryption: longest pause of a connection, s", switch(&plain.cluster)?, 2.0);
    plain.cluster.down()
}

fn configure(host: Host<'_>, args: &str) -> anyhow::Result<()> {
    host.output(["sh", "-c", &format!("echo '{{\"args\": [{args}]}}' >/etc/flynn/host.json")]).map(drop)
}

/// Starts a platform whose daemons have these arguments, and an app with a job on each host.
fn platform(args: &str) -> anyhow::Result<Platform> {
    Platform::build_images()?;
    let cluster = Cluster::up(ClusterOptions { hosts: 3, start_daemons: false, ..ClusterOptions::default() })?;
    cluster.hosts().try_for_each(|host| configure(host, args))?;
    cluster.start_daemons()?;
    wait_until_networked(&cluster, CHANGE_TIMEOUT)?;
    wait_until_formed(&cluster, 3, CHANGE_TIMEOUT)?;
    let platform = Platform::on(cluster)?;
    platform.bootstrap()?;
    platform.start_shop(&Platform::image("slugrunner")?, 3)?;
    Ok(platform)
}

/// Returns both ends of a connection through the overlay.
fn connect(cluster: &Cluster) -> anyhow::Result<[TcpStream; 2]> {
    let subnet = Node::of(cluster.host(2)).status()?.network.context("the host has no network")?.subnet;
    let gateway: Ipv4Addr = subnet.split('/').next().unwrap_or_default().parse()?;
    let listener = cluster.host(2).in_network(|| TcpListener::bind((gateway, 0)))??;
    let address = listener.local_addr()?;
    let ends = [cluster.host(1).in_network(|| TcpStream::connect(address))??, listener.accept()?.0];
    for end in &ends {
        end.set_nodelay(true)?;
        end.set_read_timeout(Some(CHANGE_TIMEOUT))?;
    }
    Ok(ends)
}

fn throughput([mut sender, mut receiver]: [TcpStream; 2]) -> io::Result<f64> {
    let started_at = Instant::now();
    std::thread::spawn(move || {
        let chunk = vec![0; 1 << 20];
        while started_at.elapsed() < RUN_DURATION && sender.write_all(&chunk).is_ok() {}
    });
    let bytes = io::copy(&mut io::BufReader::with_capacity(1 << 20, &mut receiver), &mut io::sink())?;
    Ok(bytes as f64 * 8e-6 / started_at.elapsed().as_secs_f64())
}

/// Returns the time of each round trip in microseconds.
fn round_trips([mut client, server]: [TcpStream; 2], is_done: impl Fn() -> bool) -> io::Result<Series> {
    std::thread::spawn(move || {
        let mut byte = [0];
        while (&server).read_exact(&mut byte).and_then(|()| (&server).write_all(&byte)).is_ok() {}
    });
    let mut times = Series::default();
    while !is_done() {
        let sent_at = Instant::now();
        client.write_all(&[0])?;
        client.read_exact(&mut [0])?;
        times.push(sent_at.elapsed().as_secs_f64() * 1e6);
    }
    Ok(times)
}

fn requests_per_second(host: Host<'_>) -> anyhow::Result<f64> {
    let (url, header) = (format!("http://{}/", host.ip()), format!("Host: {}", Platform::domain("shop")));
    let (run, _) = host.in_network(|| wrk(&url, 2, &["-H", &header]))??;
    ensure!(run.failed == 0, "{} requests failed", run.failed);
    Ok(run.per_second)
}

/// Returns the longest round trip in seconds.
fn switch(cluster: &Cluster) -> anyhow::Result<f64> {
    let (connection, is_done) = (connect(cluster)?, AtomicBool::new(false));
    let restart = |host: Host<'_>| configure(host, "").and_then(|()| host.restart_daemon());
    let has_tunnel =
        |host: Host<'_>| host.output(["ip", "route", "show", "table", "111"]).is_ok_and(|it| !it.is_empty());
    std::thread::scope(|scope| {
        let times = scope.spawn(|| round_trips(connection, || is_done.load(Ordering::Relaxed)));
        let switched = cluster.hosts().try_for_each(restart).and_then(|()| {
            wait_until(CHANGE_TIMEOUT, "all hosts have a tunnel", || {
                cluster.hosts().all(has_tunnel).then_some(()).ok_or("no")
            })
        });
        is_done.store(true, Ordering::Relaxed);
        let times = times.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        switched?;
        Ok(times?.quantile(1.0) / 1e6)
    })
}
