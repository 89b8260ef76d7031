//! How soon a changed route is served, and how route changes affect requests.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use flynn_harness::wait_until;

use super::SECONDS;
use super::load::Load;
use super::testbed::{Testbed, free_port, prepare, router, write_routes};
use crate::table::{Series, Table};

/// Numbers of routes in addition to the one that changes.
const ROUTES: [usize; 2] = [10, 10_000];
const CHANGES: usize = 40;
/// A change is to be served within this many milliseconds.
const GOAL_MS: f64 = 50.0;
/// Pause between changes under load.
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);

/// Repeatedly changes a route and polls until the new backend responds.
pub(crate) fn visible(table: &mut Table) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    prepare(dir.path())?;
    let backends = [start_backend("one")?, start_backend("two")?];
    for count in ROUTES {
        let file = dir.path().join("routes.json");
        let routes = |round: usize| {
            let mut routes: Vec<_> = others(count);
            routes.push(serde_json::json!({"domain": "changing.example.com", "service": format!("s{}", round % 2)}));
            let services = serde_json::json!({
                "s0": {"instances": [format!("127.0.0.1:{}", backends[0])]},
                "s1": {"instances": [format!("127.0.0.1:{}", backends[1])]},
            });
            serde_json::json!({"routes": routes, "services": services})
        };
        write_routes(&file, &routes(0))?;
        let (http, https) = (free_port()?, free_port()?);
        let _router = router(dir.path(), &file, 1, http, https)?;
        let mut client =
            wait_until(Duration::from_secs(20), "the router listens", || TcpStream::connect(("127.0.0.1", http)))?;
        let mut times = Series::default();
        for round in 1..=CHANGES {
            write_routes(&file, &routes(round))?;
            let started_at = Instant::now();
            let expected = ["one", "two"][round % 2];
            while fetch(&mut client)? != expected {
                // Without a pause, polling alone would keep both cores busy.
                std::thread::sleep(Duration::from_millis(1));
                ensure!(started_at.elapsed() < Duration::from_secs(20), "change {round} is not served");
            }
            times.push_ms(started_at.elapsed());
        }
        table.bound(&format!("a change among {count} routes is served, worst (ms)"), times.quantile(1.0), GOAL_MS);
        table.note(
            &format!("a change among {count} routes is served, median (ms)"),
            &format!("{:.1}", times.median()),
            "-",
        );
    }
    Ok(())
}

/// Load on one route while others change ten times per second.
pub(crate) fn under_load(testbed: &Testbed, table: &mut Table) -> anyhow::Result<()> {
    let proxy = testbed.proxies.last().context("ours is the last")?;
    let url = proxy.url(false, "/100");
    let run = || Load::KeepAlive.run(&url, &proxy.processes(), SECONDS, &testbed.dir);
    testbed.change_routes(&others(1000))?;
    let quiet = run()?;
    let stop = AtomicBool::new(false);
    let busy = std::thread::scope(|scope| {
        let changing = scope.spawn(|| {
            let mut round = 0;
            while !stop.load(Ordering::Relaxed) {
                round += 1;
                testbed.change_routes(&others(1000 + round % 2))?;
                std::thread::sleep(CHANGE_INTERVAL);
            }
            anyhow::Ok(())
        });
        let busy = run();
        stop.store(true, Ordering::Relaxed);
        changing.join().map_err(|_| anyhow::anyhow!("the changes panicked"))??;
        busy
    })?;
    ensure!(quiet.failed + busy.failed == 0, "{} requests failed", quiet.failed + busy.failed);
    let figures = |run: &super::Run| format!("{:.0}/s, {:.2} / {:.2} ms", run.per_second, run.p50_ms, run.p99_ms);
    let what = "1,000 routes, 10 changes per second: rate, p50 / p99";
    table.note(what, &figures(&busy), &format!("without changes {}", figures(&quiet)));
    Ok(())
}

fn others(count: usize) -> Vec<serde_json::Value> {
    (0..count).map(|number| serde_json::json!({"domain": format!("{number}.example.com"), "service": "s0"})).collect()
}

/// Starts a backend that always responds with `text`. It runs until this program exits.
fn start_backend(text: &'static str) -> anyhow::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let mut head = [0; 4096];
                // Requests of this client come one after another, each in one piece.
                while stream.read(&mut head).is_ok_and(|count| count > 0) {
                    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{text}", text.len());
                    if stream.write_all(response.as_bytes()).is_err() {
                        return;
                    }
                }
            });
        }
    });
    Ok(port)
}

fn fetch(client: &mut TcpStream) -> anyhow::Result<String> {
    client.write_all(b"GET / HTTP/1.1\r\nHost: changing.example.com\r\n\r\n")?;
    let mut response = Vec::new();
    let mut piece = [0; 4096];
    loop {
        let count = client.read(&mut piece)?;
        ensure!(count > 0, "the router ended the connection");
        response.extend_from_slice(&piece[..count]);
        // Each response body has three bytes.
        if let Some(end) = response.windows(4).position(|bytes| bytes == b"\r\n\r\n")
            && response.len() == end + 7
        {
            return Ok(String::from_utf8_lossy(&response[end + 4..]).into_owned());
        }
    }
}
