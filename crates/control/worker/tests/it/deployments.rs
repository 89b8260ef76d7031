//! Deployments by strategy, and what their clients see.

use std::collections::BTreeMap;
use std::sync::Arc;

use flynn_types::controller::{App, DeploymentEvent, DeploymentProgress, DeploymentStatus, Event};
use serde_json::json;

use crate::cluster::{Cluster, Scheduler, StartResult, data};

/// Deploys a second release and returns the scheduler's reports.
async fn deployed(strategy: &str, count: i64, settings: serde_json::Value) -> Vec<String> {
    let cluster = Cluster::start().await;
    let scheduler = Scheduler::start(&cluster);
    let _worker = cluster.worker().await;
    let (app, first) = cluster.running("printer", strategy, &[("printer", count)]).await;
    let _: App = cluster.send(http::Method::POST, "/apps/printer", &settings).await;
    scheduler.forget();
    let second = cluster.release(&app, &["printer"]).await;
    let deployment = cluster.deploy(&app, &second).await;
    let end = cluster.wait_until_finished(&deployment).await;
    assert_eq!((end.status, end.error.as_str()), (Some(DeploymentStatus::Complete), ""));
    assert_eq!(
        (end.release_id, end.app_id, end.deployment_id),
        (second.id.clone(), app.id.clone(), deployment.id.clone())
    );
    assert_eq!(cluster.get::<App>("/apps/printer").await.release_id, second.id);
    assert_eq!(cluster.counts(&app, &second).await, Some(BTreeMap::from([("printer".to_owned(), count)])));
    assert_eq!(cluster.counts(&app, &first).await, Some(BTreeMap::from([("printer".to_owned(), 0)])));
    let expected = usize::try_from(count).expect("small") * 2;
    crate::cluster::wait_until("old jobs are down", async || {
        (scheduler.done(&deployment).len() == expected).then_some(())
    })
    .await;
    scheduler.done(&deployment)
}

const UP: &str = "up new printer";
const DOWN: &str = "down old printer";

#[tokio::test]
async fn one_by_one() {
    assert_eq!(deployed("one-by-one", 2, json!({})).await, [UP, DOWN, UP, DOWN]);
}

#[tokio::test]
async fn a_person_who_follows_a_deployment_learns_what_it_waits_for() {
    let cluster = Cluster::start().await;
    let _scheduler = Scheduler::start(&cluster);
    let _worker = cluster.worker().await;
    let (app, _) = cluster.running("shop", "one-by-one", &[("web", 2), ("worker", 1)]).await;
    let _: App = cluster.send(http::Method::POST, "/apps/shop", &json!({ "meta": { "deploy.min_uptime": "1" } })).await;

    let deployment = cluster.deploy(&app, &cluster.release(&app, &["web", "worker"]).await).await;
    cluster.wait_until_finished(&deployment).await;

    let events: Vec<Event> = cluster.get(&format!("/events?object_types=deployment&object_id={}", deployment.id)).await;
    let mut messages: Vec<_> = events.iter().rev().map(|event| data::<DeploymentProgress>(event).message).collect();
    messages.retain(|message| !message.is_empty());
    let expected = [
        "Starting new jobs: web (1 of 2), worker",
        "Waiting for old jobs to finish their work: web",
        "Starting new jobs: web (2 of 2)",
        "The new jobs are up",
        "Checking that the new jobs stay up for 1 s",
        "Waiting for old jobs to finish their work: web, worker",
    ];
    assert_eq!(messages, expected);
}

#[tokio::test]
async fn jobs_are_replaced_in_batches() {
    let settings = json!({ "meta": { "flynn-deploy-batch-size": "2" } });
    assert_eq!(deployed("in-batches", 4, settings).await, [UP, UP, DOWN, DOWN, UP, UP, DOWN, DOWN]);
}

#[tokio::test]
async fn one_down_one_up() {
    assert_eq!(deployed("one-down-one-up", 2, json!({})).await, [DOWN, UP, DOWN, UP]);
}

#[tokio::test]
async fn all_at_once() {
    assert_eq!(deployed("all-at-once", 2, json!({})).await, [UP, UP, DOWN, DOWN]);
}

/// A volume goes from a host's old job to its new one, whatever the app's strategy.
#[tokio::test]
async fn jobs_with_volumes_that_are_no_longer_omni_are_stopped_before_new_ones_start() {
    let cluster = Cluster::start().await;
    let scheduler = Scheduler::start(&cluster);
    let _worker = cluster.worker().await;
    let app = cluster.app("files", "all-at-once").await;
    let release = async |omni: bool| {
        let mut body = cluster.release_body(&app, &["web"]).await;
        body["processes"]["web"]["omni"] = json!(omni);
        body["processes"]["web"]["volumes"] = json!([{ "path": "/data" }]);
        cluster.send::<flynn_types::controller::Release>(http::Method::POST, "/releases", &body).await
    };
    let old = release(true).await;
    cluster.deploy(&app, &old).await;
    cluster.scale(&app, &old, &[("web", 1)]).await;
    scheduler.forget();
    let deployment = cluster.deploy(&app, &release(false).await).await;
    assert_eq!(cluster.wait_until_finished(&deployment).await.status, Some(DeploymentStatus::Complete));
    assert_eq!(scheduler.done(&deployment), ["down old web", "up new web"]);
}

/// A restored cluster still has the app `discoverd`, but nothing writes the metadata that its strategy waits for.
#[tokio::test]
async fn discovery_needs_no_jobs_and_other_apps_with_its_strategy_go_one_by_one() {
    assert_eq!(deployed("discoverd-meta", 2, json!({})).await, [UP, DOWN, UP, DOWN]);
    let cluster = Cluster::start().await;
    let scheduler = Scheduler::start(&cluster);
    let _worker = cluster.worker().await;
    let (app, old) = cluster.running("discoverd", "discoverd-meta", &[("app", 3)]).await;
    let meta = json!({ "flynn-system-app": "true", "flynn-system-critical": "true" });
    let _: App = cluster.send(http::Method::POST, "/apps/discoverd", &json!({ "meta": meta })).await;
    let new = cluster.release(&app, &["app"]).await;
    let deployment = cluster.deploy(&app, &new).await;
    let end = cluster.wait_until_finished(&deployment).await;
    assert_eq!((end.status, end.error.as_str()), (Some(DeploymentStatus::Complete), ""));
    let events: Vec<Event> = cluster.get(&format!("/events?object_types=deployment&object_id={}", deployment.id)).await;
    let errors: Vec<_> = events.iter().map(|event| data::<DeploymentEvent>(event).error).collect();
    assert!(errors.iter().any(|text| text.starts_with("discovery is part of flynn-host")), "{errors:?}");
    crate::cluster::wait_until("its jobs are down", async || (scheduler.count("down") == 3).then_some(())).await;
    assert_eq!(cluster.counts(&app, &new).await, None);
    assert_eq!(cluster.counts(&app, &old).await, Some(BTreeMap::from([("app".to_owned(), 0)])));
    let app: App = cluster.get("/apps/discoverd").await;
    assert_eq!((app.release_id, app.meta.contains_key("flynn-system-critical")), (new.id, false));
}

/// Deploys a release whose jobs fail to start, checks the rollback and returns the error.
async fn failed(result: StartResult, timeout: i32) -> String {
    let cluster = Cluster::start().await;
    let first = Arc::new(std::sync::OnceLock::<String>::new());
    let behavior = {
        let first = Arc::clone(&first);
        Arc::new(
            move |release: &str, _: &_| {
                if first.get_or_init(|| release.to_owned()) == release { StartResult::Up } else { result.clone() }
            },
        )
    };
    let scheduler = Scheduler::with_behavior(&cluster, behavior);
    let _worker = cluster.worker().await;
    let (app, old) = cluster.running("printer", "one-by-one", &[("printer", 2)]).await;
    let _: App = cluster.send(http::Method::POST, "/apps/printer", &json!({ "deploy_timeout": timeout })).await;
    let bad = cluster.release(&app, &["printer"]).await;
    let deployment = cluster.deploy(&app, &bad).await;
    let end = cluster.wait_until_finished(&deployment).await;
    assert_eq!((end.status, &end.release_id), (Some(DeploymentStatus::Failed), &bad.id));
    assert_eq!(cluster.get::<App>("/apps/printer").await.release_id, old.id);
    assert_eq!(cluster.counts(&app, &old).await, Some(BTreeMap::from([("printer".to_owned(), 2)])));
    assert_eq!(cluster.counts(&app, &bad).await, None);
    assert!(!scheduler.done(&deployment).iter().any(|done| done == DOWN), "an old job was stopped");
    let again = cluster.deploy(&app, &bad).await;
    assert_eq!(again.status, Some(DeploymentStatus::Pending));
    cluster.wait_until_finished(&again).await;
    end.error
}

#[tokio::test]
async fn a_command_that_does_not_exist_is_rolled_back_and_named() {
    let host = r#"exec: "this-is-gonna-fail": executable file not found in $PATH"#;
    let error = failed(StartResult::Down(Some(host.to_owned())), 120).await;
    assert_eq!(error, format!("printer job failed to start: {host}"));
}

#[tokio::test]
async fn jobs_that_do_not_stay_up_are_rolled_back_and_a_new_deployment_can_be_made() {
    let error = failed(StartResult::Down(None), 120).await;
    let (first, rest) = error.split_once('\n').expect("the reason, and what is known of the job");
    assert_eq!(first, "printer job failed to start: got down job event");
    assert!(rest.starts_with("job host-") && rest.ends_with("exited with status 1"), "{rest}");
}

#[tokio::test]
async fn a_stuck_deployment_fails_with_the_schedulers_reason() {
    let reason = "cannot start a printer job: no host has tag disk=ssd";
    assert_eq!(failed(StartResult::Stuck(reason.to_owned()), 120).await, reason);
}

#[tokio::test]
async fn a_timeout_rolls_back_and_names_the_pending_jobs() {
    let error = failed(StartResult::Pending("no host has the tag disk=ssd".to_owned()), 5).await;
    let expected = "timed out waiting for scale to complete (waited 5 seconds)\n\
                    a printer job is pending: no host has the tag disk=ssd";
    assert_eq!(error, expected);
}

#[tokio::test]
async fn a_deployment_starts_the_jobs_that_the_autoscaler_adds_meanwhile() {
    let cluster = Cluster::start().await;
    let scheduler = Scheduler::start(&cluster);
    let _worker = cluster.worker().await;
    let (app, _) = cluster.running("shop", "one-by-one", &[("web", 2)]).await;
    scheduler.hold();
    let deployment = cluster.deploy(&app, &cluster.release(&app, &["web"]).await).await;
    crate::cluster::wait_until("the first step is asked for", async || cluster.requests(&deployment).await.pop()).await;

    cluster.controller().set_autoscale("shop", "web", "max=9 queue=10".parse().ok()).await.unwrap();
    cluster.controller().report_queue("shop", "web", 60).await.unwrap();
    crate::cluster::wait_until("the deployment aims at six jobs", async || {
        let stored: serde_json::Value = cluster.get(&format!("/deployments/{}", deployment.id)).await;
        (stored["processes"]["web"] == 6).then_some(())
    })
    .await;
    scheduler.allow(1000);

    assert_eq!(cluster.wait_until_finished(&deployment).await.status, Some(DeploymentStatus::Complete));
    let steps = ["new web=1", "new web=4", "new web=5", "old web=1", "new web=6", "old web=0"];
    assert_eq!(cluster.requests(&deployment).await, steps);
}
