//! The `flynn` client's startup time, and its overhead over plain API calls.

use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use flynn_harness::ClusterOptions;
use flynn_scenarios::{Platform, User, block_on, server};
use flynn_types::controller::{App, NewJob, Release};
use flynn_types::host::attach::{Frame, PROTOCOL};
use http::Method;
use serde_json::Value;
use tokio::io::AsyncReadExt as _;

use crate::table::{Series, Table};

/// Measures startup, then compares commands with their API calls. Both enter the host's network each time.
pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = Platform::up(ClusterOptions::default())?;
    let user = User::at(&platform)?;
    let app = platform.create_app("shop")?;
    let release = platform.release(&app, &server("0"))?;
    platform.set_release(&app, &release)?;
    platform.scale(&app, &release, "web", 1)?;

    let (mut version, mut baseline) = (Series::default(), Series::default());
    for _ in 0..rounds.max(15) {
        version.push(time(user.command(["version"])?)?);
        baseline.push(time(platform.cluster.host(0).command_in("true")?)?);
    }
    table.bound("start of the client (flynn version), ms", version.median() - baseline.median(), 15.0);

    let path = |rest: &str| format!("/apps/{}/{rest}", app.id);
    let get = |rest: &str| platform.call(Method::GET, &path(rest), Value::Null).map(drop);
    compare(table, &user, &baseline, rounds, &["env"], || get("release"))?;
    compare(table, &user, &baseline, rounds, &["ps"], || get("jobs"))?;
    compare(table, &user, &baseline, rounds, &["run", "true"], || run_true(&platform, &app, &release))?;
    platform.cluster.down()
}

/// Runs a command that must succeed, and returns its duration in milliseconds.
pub(crate) fn time(mut command: Command) -> anyhow::Result<f64> {
    let started_at = Instant::now();
    let output = command.output().context("run a command")?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(started_at.elapsed().as_secs_f64() * 1000.0)
}

/// Compares a client command with the equivalent API request.
fn compare(
    table: &mut Table,
    user: &User<'_>,
    baseline: &Series,
    rounds: usize,
    words: &[&str],
    request: impl Fn() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (mut ours, mut bare) = (Series::default(), Series::default());
    for _ in 0..rounds {
        ours.push(time(user.command([&["-a", "shop"], words].concat())?)?);
        let started_at = Instant::now();
        request()?;
        bare.push(started_at.elapsed().as_secs_f64() * 1000.0);
    }
    let over = ours.median() - baseline.median() - bare.median();
    let what = format!("flynn {}, ms over the API call", words.join(" "));
    table.note(&what, &format!("{over:.1}"), &format!("the call alone {:.1}", bare.median()));
    Ok(())
}

/// Sends the request of `flynn run true` and waits until the job exits.
fn run_true(platform: &Platform, app: &App, release: &Release) -> anyhow::Result<()> {
    let job = NewJob {
        release_id: release.id.clone(),
        release_env: true,
        args: vec!["true".to_owned()],
        disable_log: true,
        ..NewJob::default()
    };
    block_on(async {
        let mut frames = platform.client()?.upgrade(&format!("/apps/{}/jobs", app.id), &job, PROTOCOL).await?;
        let mut received = Vec::new();
        let end = Frame::Exit(0).encode();
        while !received.ends_with(&end) {
            ensure!(frames.read_buf(&mut received).await? > 0, "the connection ended before the job did");
        }
        Ok(())
    })
}
