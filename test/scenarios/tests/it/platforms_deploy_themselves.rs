//! The platform deploys its own controller and database.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, block_on, server, under_load};
use flynn_types::controller::{App, DeploymentEvent, Event, Release};
use flynn_types::host::{ActiveJob, metadata};
use http::Method;
use serde_json::{Value, json};

/// How long a deployment of a part of the platform may take.
const DEPLOYMENT_TIMEOUT: Duration = Duration::from_secs(240);

fn read<T: serde::de::DeserializeOwned>(platform: &Platform, path: &str) -> T {
    serde_json::from_value(platform.call(Method::GET, path, Value::Null).unwrap()).unwrap()
}

/// Another release of an app, with a changed body.
fn next_release(platform: &Platform, app: &App, change: impl FnOnce(&mut Value)) -> Release {
    let mut release = platform.call(Method::GET, &format!("/apps/{}/release", app.id), Value::Null).unwrap();
    for own in ["id", "created_at"] {
        release.as_object_mut().unwrap().remove(own);
    }
    release["env"]["DEPLOYED"] = json!("again");
    change(&mut release);
    serde_json::from_value(platform.call(Method::POST, "/releases", release).unwrap()).unwrap()
}

/// The ids and releases of the active jobs of an app, by type.
fn jobs(platform: &Platform, app: &str) -> BTreeMap<String, Vec<(String, String)>> {
    let active = block_on(Node::of(platform.cluster.host(0)).api().jobs(true)).unwrap();
    let mut found = BTreeMap::<String, Vec<_>>::new();
    for ActiveJob { job, .. } in active.into_values().filter(|job| job.job.meta(metadata::APP_NAME) == app) {
        let kind = job.meta(metadata::TYPE).to_owned();
        found.entry(kind).or_default().push((job.id.clone(), job.meta(metadata::RELEASE).to_owned()));
    }
    found
}

/// Waits until an app has these numbers of jobs, all of one release.
fn wait_for_jobs(platform: &Platform, app: &App, release: &str, counts: &BTreeMap<String, usize>) {
    wait_until(CHANGE_TIMEOUT, &format!("{} runs release {release} alone", app.name), || {
        let now = jobs(platform, &app.name);
        let is_ours = now.values().flatten().all(|(_, of)| of == release);
        let numbers: BTreeMap<_, _> = now.iter().map(|(kind, jobs)| (kind.clone(), jobs.len())).collect();
        if is_ours && numbers == *counts { Ok(()) } else { Err(format!("{now:?}")) }
    })
    .unwrap();
}

/// Deploys a release and runs `middle` during the deployment. Returns the final event.
fn deploy(platform: &Platform, app: &App, release: &Release, middle: impl FnOnce()) -> DeploymentEvent {
    let deployment = platform.start_deploy(app, release).unwrap();
    middle();
    let status = platform.wait_until_deployed(&deployment, DEPLOYMENT_TIMEOUT);
    let status = status.unwrap_or_else(|err| panic!("{}: {err:#}\n{}", app.name, platform.cluster.logs()));
    let events: Vec<Event> = read(platform, &format!("/events?object_types=deployment&object_id={}", deployment.id));
    let last: DeploymentEvent = serde_json::from_str(events[0].data.as_ref().unwrap().get()).unwrap();
    assert_eq!(last.status.unwrap().as_str(), status);
    last
}

#[test]
#[expect(clippy::print_stderr, reason = "the times are a result")]
fn the_controller_and_its_database_get_new_releases_while_apps_answer() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let shop = platform.create_app("shop").unwrap();
    let one = platform.release(&shop, &server("one")).unwrap();
    platform.set_release(&shop, &one).unwrap();
    platform.scale(&shop, &one, "web", 2).unwrap();
    platform.wait_for_response("shop", "one", CHANGE_TIMEOUT).unwrap();
    let ((), load) = under_load(&platform, "shop", || {
        for name in ["postgres", "controller"] {
            let app: App = read(&platform, &format!("/apps/{name}"));
            let counts = jobs(&platform, name).into_iter().map(|(kind, jobs)| (kind, jobs.len())).collect();
            let release = next_release(&platform, &app, |_| {});
            let started_at = Instant::now();
            // Stop the worker right after the deployment starts.
            let end = deploy(&platform, &app, &release, || {
                for (id, _) in jobs(&platform, "controller").remove("worker").unwrap_or_default() {
                    Node::of(platform.cluster.host(0)).stop(&id).unwrap();
                }
            });
            eprintln!("{name}: {:?} after {:?}", end.status, started_at.elapsed());
            assert_eq!((end.status.unwrap().as_str(), end.error.as_str()), ("complete", ""));
            wait_for_jobs(&platform, &app, &release.id, &counts);
            platform.wait_until_healthy(CHANGE_TIMEOUT).unwrap();
        }

        let controller: App = read(&platform, "/apps/controller");
        let counts = jobs(&platform, "controller").into_iter().map(|(kind, jobs)| (kind, jobs.len())).collect();
        let broken = next_release(&platform, &controller, |release| {
            for process in release["processes"].as_object_mut().unwrap().values_mut() {
                process["args"] = json!(["/bin/this-is-gonna-fail"]);
            }
        });
        let end = deploy(&platform, &controller, &broken, || {});
        assert_eq!(end.status.unwrap().as_str(), "failed");
        assert!(end.error.contains("job failed to start"), "{}", end.error);
        wait_for_jobs(&platform, &controller, &controller.release_id, &counts);
    });
    assert!(load.failed.is_empty(), "the app was not disturbed: {:?}", load.failed);
    let apps: Vec<App> = read(&platform, "/apps");
    assert!(apps.iter().any(|app| app.name == "shop"), "the data is there");
}
