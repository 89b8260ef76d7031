//! The controller on a real PostgreSQL: reads of an app, and events on their way to many streams.

use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use flynn_http::Client;
use flynn_scenarios::CHANGE_TIMEOUT;
use flynn_test_postgres::Database;
use flynn_types::controller::App;
use futures_util::StreamExt as _;
use http::Method;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::fixture::runtime;
use crate::router::load;
use crate::table::{Series, Table};

pub(crate) const KEY: &str = "bench-key";
/// Seconds of each run of wrk.
const SECONDS: u32 = 4;
/// Clients that follow events.
const STREAMS: u32 = 200;
/// Numbers of events sent one at a time, and in a burst from concurrent writers.
const SINGLE: u32 = 200;
const BURST: u32 = 800;
const WRITERS: u32 = 8;

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let controller = Controller::start()?;
    let app = json!({"name": "bench"});
    let app: App = runtime().block_on(controller.client().send_json(Method::POST, "/apps", &app))?;
    reads(&controller, &app, rounds, table)?;
    runtime().block_on(fan_out(&controller.client(), &app, table))
}

/// `flynn-system controller` as a process, without a cluster around it.
pub(crate) struct Controller {
    process: Child,
    url: String,
}

impl Controller {
    pub(crate) fn start() -> anyhow::Result<Self> {
        let database = runtime().block_on(Database::empty()).options();
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let mut command = Command::new(flynn_harness::system_program()?);
        command.arg("controller").env("AUTH_KEY", KEY).env("PORT", port.to_string());
        command.env("PGHOST", database.get_socket().context("the database has a folder")?);
        command.env("PGUSER", database.get_username()).env("PGDATABASE", database.get_database().unwrap_or_default());
        command.env("DEFAULT_ROUTE_DOMAIN", "example.com");
        // The controller logs every request.
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let process = command.spawn().context("start the controller")?;
        let controller = Self { process, url: format!("http://127.0.0.1:{port}") };
        let status = controller.client();
        flynn_harness::wait_until(CHANGE_TIMEOUT, "the controller answers", || {
            runtime().block_on(status.get_json::<IgnoredAny>("/.well-known/status")).map_err(|err| err.to_string())
        })?;
        Ok(controller)
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(&self.url).with_basic_auth(KEY)
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        let _ = self.process.kill(); // it may have exited
        let _ = self.process.wait();
    }
}

fn reads(controller: &Controller, app: &App, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    let key = format!("Authorization: Basic {}", BASE64_STANDARD.encode(format!(":{KEY}")));
    let url = format!("{}/apps/{}", controller.url, app.id);
    let (mut rate, mut p50, mut p99) = (Series::default(), Series::default(), Series::default());
    for _ in 0..rounds.min(5) {
        let (run, _) = load::wrk(&url, SECONDS, &["-H", &key])?;
        ensure!(run.failed == 0, "{} requests failed", run.failed);
        rate.push(run.per_second);
        p50.push(run.p50_ms);
        p99.push(run.p99_ms);
    }
    let text = format!("{:.0}, {:.2} / {:.2} ms", rate.median(), p50.median(), p99.median());
    table.note("controller: GET /apps/:id per second, p50 / p99", &text, "-");
    Ok(())
}

/// Follows events with many streams, and measures from a request that makes one until all streams have it.
async fn fan_out(client: &Client, app: &App, table: &mut Table) -> anyhow::Result<()> {
    let arrived = Arc::new(Semaphore::new(0));
    let mut readers = JoinSet::new();
    for _ in 0..STREAMS {
        let mut events = client.events::<IgnoredAny>("/events?object_types=app").await?;
        let arrived = Arc::clone(&arrived);
        readers.spawn(async move {
            while let Some(Ok(_)) = events.next().await {
                arrived.add_permits(1);
            }
        });
    }
    let path = format!("/apps/{}", app.id);
    let change = async |number: u32| {
        let meta = json!({"meta": {"number": number.to_string()}});
        client.send_json::<_, IgnoredAny>(Method::POST, &path, &meta).await
    };
    let all_have = async |events: u32| -> anyhow::Result<()> {
        let waited = tokio::time::timeout(CHANGE_TIMEOUT, arrived.acquire_many(events * STREAMS)).await;
        waited.context("not all streams have all events")??.forget();
        Ok(())
    };
    let mut times = Series::default();
    for number in 0..SINGLE {
        let started_at = Instant::now();
        change(number).await?;
        all_have(1).await?;
        times.push_ms(started_at.elapsed());
    }
    let text = format!("{:.2} / {:.2} ms", times.median(), times.quantile(0.99));
    table.note("controller: a change until 200 streams have it, p50 / p99", &text, "-");

    let started_at = Instant::now();
    let writers = (0..WRITERS).map(async |writer| {
        for number in 0..BURST / WRITERS {
            change(writer * BURST + number).await?;
        }
        anyhow::Ok(())
    });
    futures_util::future::try_join_all(writers).await?;
    all_have(BURST).await?;
    let second = Duration::from_secs(1).div_duration_f64(started_at.elapsed());
    let text = format!("{:.0}", f64::from(BURST * STREAMS) * second);
    table.note("controller: events per second to 200 streams together", &text, "-");
    Ok(())
}
