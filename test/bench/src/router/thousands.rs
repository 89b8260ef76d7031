//! Compares one route and certificate with ten thousand: speed, memory, and how soon a changed route is served.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use flynn_harness::wait_until;
use serde_json::{Value, json};

use super::load::{Load, Run};
use super::memory::resident_kb;
use super::testbed::{Proxy, write_routes};
use super::{Results, SECONDS, Testbed};
use crate::table::{Series, Table};

/// Routes of each router, each with a certificate of its own.
const ROUTES: [usize; 2] = [1, 10_000];
/// The minimum rate with many routes, relative to the rate with one.
const GOAL: f64 = 0.95;
const LOADS: [(&str, Load, bool); 2] =
    [("HTTP", Load::KeepAlive, false), ("new TLS connections", Load::NewConnections, true)];
const CHANGES: usize = 10;
const START_TIMEOUT: Duration = Duration::from_secs(120);

struct Site {
    proxy: Proxy,
    file: PathBuf,
    routes: Vec<Value>,
}

impl Site {
    fn start(testbed: &Testbed, count: usize) -> anyhow::Result<Self> {
        // The load asks for `localhost`, the last of all.
        let names = (1..count).map(|number| format!("{number}.example.com")).chain(["localhost".to_owned()]);
        let routes = names.map(|name| {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
            let signed = rcgen::CertificateParams::new([name.clone()])?.self_signed(&key)?;
            let certificate = json!({"cert": signed.pem(), "key": key.serialize_pem()});
            anyhow::Ok(json!({"domain": name, "service": "files", "certificate": certificate}))
        });
        let routes = routes.collect::<anyhow::Result<Vec<_>>>()?;
        let file = testbed.dir.join(format!("{count}.json"));
        write(&file, &routes, testbed.backend)?;
        let proxy = Proxy::ours(&testbed.dir, &file, 1)?;
        let this = Self { proxy, file, routes };
        wait_until(START_TIMEOUT, "the routes are served", || this.status().map_err(|err| err.to_string()))?;
        Ok(this)
    }

    /// Requests the route under load. Fails unless the status is 200.
    fn status(&self) -> anyhow::Result<String> {
        let mut client = TcpStream::connect(("127.0.0.1", self.proxy.port()))?;
        client.write_all(b"GET /100 HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        let mut response = String::new();
        client.read_to_string(&mut response)?;
        ensure!(response.starts_with("HTTP/1.1 200 "), "{response}");
        Ok(response)
    }

    /// Measures the milliseconds from writing the route file until the change is served.
    fn changed(&mut self, testbed: &Testbed) -> anyhow::Result<Series> {
        let mut times = Series::default();
        for round in 0..CHANGES {
            let is_there = round % 2 == 1;
            let last = self.routes.last_mut().context("there are routes")?;
            last["service"] = json!(if is_there { "files" } else { "nobody" });
            write(&self.file, &self.routes, testbed.backend)?;
            let started_at = Instant::now();
            while self.status().is_ok() != is_there {
                ensure!(started_at.elapsed() < START_TIMEOUT, "change {round} is not served");
                std::thread::sleep(Duration::from_millis(1));
            }
            times.push_ms(started_at.elapsed());
        }
        Ok(times)
    }
}

fn write(file: &Path, routes: &[Value], backend: u16) -> anyhow::Result<()> {
    let services = json!({"files": {"instances": [format!("127.0.0.1:{backend}")]}});
    write_routes(file, &json!({"routes": routes, "services": services}))
}

pub(crate) fn measure(testbed: &Testbed, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let mut sites = ROUTES.iter().map(|count| Site::start(testbed, *count)).collect::<anyhow::Result<Vec<_>>>()?;
    let [one, many] = sites.as_mut_slice() else { return Ok(()) };
    let (small, large) = (resident_kb(&one.proxy)?, resident_kb(&many.proxy)?);
    for (name, load, tls) in LOADS {
        let mut results = [Results::default(), Results::default()];
        for _ in 0..rounds {
            for (site, results) in [&*one, &*many].into_iter().zip(&mut results) {
                let run: Run = load.run(&site.proxy.local_url(tls), &site.proxy.processes(), SECONDS, &testbed.dir)?;
                results.push(&run)?;
            }
        }
        let [one, many] = &results;
        let what = format!("{name} with 10,000 routes and certificates");
        table.compare_rate(&format!("{what}: requests per second"), &many.rate, "one route", &one.rate, Some(GOAL));
        let theirs = format!("one route {}", one.latencies());
        table.note(&format!("{what}: p50 / p99, CPU per request"), &many.latencies(), &theirs);
    }
    #[expect(clippy::cast_precision_loss, reason = "a small number")]
    let each = (large - small) / (ROUTES[1] - ROUTES[0]) as f64;
    table.note(
        "memory with 10,000 routes and certificates (MB)",
        &format!("{:.1}, {each:.2} KB each", large / 1024.0),
        &format!("one route {:.1}", small / 1024.0),
    );
    let (few, many) = (one.changed(testbed)?, many.changed(testbed)?);
    table.note(
        "a change among 10,000 routes and certificates of a file is served, median / worst (ms)",
        &format!("{:.1} / {:.1}", many.median(), many.quantile(1.0)),
        &format!("one route {:.1} / {:.1}", few.median(), few.quantile(1.0)),
    );
    Ok(())
}
