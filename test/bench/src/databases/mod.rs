//! The engines on three hosts: the time to a new resource, the throughput, and the pauses of writes.

mod throughput;

use std::time::Instant;

use flynn_harness::ClusterOptions;
use flynn_scenarios::{DatabaseApp, Fault, Platform, User};
use flynn_types::controller::Resource;
use flynn_types::engine::Engine;
use http::Method;
use serde_json::json;

use crate::table::{Series, Table};

const PROVIDERS: [&str; 3] = ["postgres", "mysql", "redis"];
/// A host needs many seconds to come back from each fault.
const MAX_FAULTS: usize = 3;

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let options = ClusterOptions { hosts: 3, disk_bytes: Some(12 << 30), ..ClusterOptions::default() };
    let platform = Platform::hosts_with_engines(options, DatabaseApp::IMAGES)?;
    platform.bootstrap()?;
    platform.create_app("bench")?;

    for engine in PROVIDERS.into_iter().filter_map(Engine::of_provider) {
        let (resource, seconds) = add_resource(&platform, engine)?;
        table.bound(&format!("{}: first resource, s", engine.provider), seconds, 15.0);
        throughput::compare(&platform, &resource, rounds, table)?;

        if engine.can_share {
            let mut further = Series::default();
            for _ in 0..rounds {
                further.push(add_resource(&platform, engine)?.1);
            }
            table.bound_median(&format!("{}: further resource, s", engine.provider), &further, 1.0);
        }
    }
    platform.call(Method::DELETE, "/apps/bench?purge=true", ().into())?;

    measure_pauses(&platform, rounds.min(MAX_FAULTS), table)?;
    platform.cluster.down()
}

fn add_resource(platform: &Platform, engine: &Engine) -> anyhow::Result<(Resource, f64)> {
    let started_at = Instant::now();
    let resource =
        platform.curl("POST", &format!("/providers/{}/resources", engine.provider), &json!({ "apps": ["bench"] }))?;
    Ok((serde_json::from_value(resource)?, started_at.elapsed().as_secs_f64()))
}

fn measure_pauses(platform: &Platform, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let user = User::at(platform)?;
    let app = DatabaseApp::start(platform, &user)?;
    count_pool_errors(&app, rounds, table)?;

    for (fault, what, goal) in [(Fault::Drain, "drain", 0.5), (Fault::PowerCut, "loss", 5.0)] {
        for provider in PROVIDERS {
            let (mut pauses, mut task_pauses) = (Series::default(), Series::default());
            for _ in 0..rounds {
                let measured = app.strike(fault, provider)?;
                pauses.push(measured[provider]);
                task_pauses.push(measured["celery"]);
            }
            table.bound_median(
                &format!("{provider}: pause of writes in a {what} of the primary's host, s"),
                &pauses,
                goal,
            );
            if provider == "redis" {
                table.bound_median(&format!("Celery: pause of tasks in a {what} of that host, s"), &task_pauses, 20.0);
            }
        }
    }
    Ok(())
}

/// A new release replaces the peers of an instance as an update does.
fn count_pool_errors(app: &DatabaseApp<'_>, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let errors = app.count_pool_errors(|| {
        for _ in 0..rounds {
            app.strike(Fault::Drain, "postgres")?;
            app.wait_until_whole()?;
            app.check_writes_across(|| app.replace_peers("postgres"))?;
        }
        Ok(())
    })?;

    table.bound("errors on the pool in drains and new releases of its server", errors as f64, 0.0);
    Ok(())
}
