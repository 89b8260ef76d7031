//! A single-host cluster: bootstrap time, idle cost, and the time to scale and deploy.

use std::time::Instant;

use anyhow::Context as _;
use flynn_harness::ClusterOptions;
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, server};
use flynn_types::controller::{App, Release};
use http::Method;
use serde_json::json;

use crate::table::{Series, Table};
use crate::{idle, poll};

/// Clusters that are made. Each takes a while.
const CLUSTERS: usize = 3;

/// Bootstrap, then the idle platform, then scaling and deploying.
pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    Platform::build_images()?;
    let mut bootstraps = Series::default();
    let mut last = None;
    for _ in 0..CLUSTERS.min(rounds) {
        drop(last.take());
        let platform = Platform::hosts_with_engines(ClusterOptions::default(), &["postgres-17"])?;
        let started_at = Instant::now();
        platform.bootstrap()?;
        platform.wait_until_healthy(CHANGE_TIMEOUT)?;
        bootstraps.push(started_at.elapsed().as_secs_f64());
        last = Some(platform);
    }
    let platform = last.context("at least one round")?;
    table.bound_median("bootstrap of one node to healthy, s", &bootstraps, 15.0);
    idle::measure(&platform, table)?;
    idle_with_app(&platform, table)?;
    scale(&platform, rounds, table)?;
    deploy(&platform, rounds, table)?;
    platform.cluster.down()
}

fn idle_with_app(platform: &Platform, table: &mut Table) -> anyhow::Result<()> {
    platform.start_shop(&Platform::image("slugrunner")?, 1)?;
    platform.curl("POST", "/providers/postgres/resources", &json!({ "apps": ["shop"] }))?;

    let usage = idle::usage(platform)?;
    for (name, [memory, cpu]) in &usage {
        table.note(&format!("idle: with an app, {name}"), &format!("{memory:.1} MB, {cpu:.2} % of a core"), "-");
    }
    let memory = usage.values().map(|[memory, _]| memory).sum();
    table.bound("idle platform with a static site and its database, MB PSS", memory, 190.0);
    Ok(())
}

fn app(platform: &Platform, name: &str) -> anyhow::Result<(App, Release)> {
    let app = platform.create_app(name)?;
    let release = platform.release(&app, &server("0"))?;
    platform.set_release(&app, &release)?;
    Ok((app, release))
}

fn scale(platform: &Platform, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let (app, release) = app(platform, "scaled")?;
    let formation = format!("/apps/{}/formations/{}", app.id, release.id);
    let mut times = Series::default();
    for round in 0..=rounds.min(10) {
        let started_at = Instant::now();
        platform.call(Method::PUT, &formation, json!({"processes": {"web": 1}}))?;
        poll::wait_for_response(platform, "scaled", "0")?;
        // The first one mounts the image's layers.
        if round > 0 {
            times.push(started_at.elapsed().as_secs_f64());
        }
        platform.scale(&app, &release, "web", 0)?;
    }
    table.bound_median("scale web=1 to the first answer, s", &times, 1.0);
    Ok(())
}

fn deploy(platform: &Platform, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let (app, release) = app(platform, "deployed")?;
    platform.scale(&app, &release, "web", 1)?;
    let mut times = Series::default();
    for round in 1..=rounds.min(10) {
        let next = platform.release(&app, &server(&round.to_string()))?;
        let started_at = Instant::now();
        let deployment = platform.start_deploy(&app, &next)?;
        let status = platform.wait_until_deployed(&deployment, CHANGE_TIMEOUT)?;
        anyhow::ensure!(status == "complete", "the deployment ended as {status}");
        times.push(started_at.elapsed().as_secs_f64());
    }
    table.bound_median("deploy of a new release, one instance, s", &times, 3.0);
    Ok(())
}
