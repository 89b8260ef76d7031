//! Jobs as the cluster records them, and scaling.

use std::process::Stdio;
use std::time::Duration;

use flynn_types::controller::App;
use http::Method;
use serde_json::{Value, json};

use crate::rig::Rig;

/// Records a job, as the scheduler does.
async fn record(rig: &Rig, app: &App, number: u8, fields: Value) -> String {
    let uuid = format!("{number:08}-0d4b-4b7c-8d0f-3c1b7e0a1d11");
    let mut job = json!({ "uuid": uuid, "app": app.id, "release": rig.current().await["id"], "args": ["run", "it"] });
    job.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let _: Value = rig.send(Method::PUT, &format!("/apps/{}/jobs/{uuid}", app.id), &job).await;
    uuid
}

#[tokio::test]
async fn jobs_are_listed_oldest_first() {
    let rig = Rig::start().await;
    let (app, _) = rig.shop().await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["-a", "shop", "ps"], words].concat()).await;
    flynn(&[]).await.assert_eq(0, "ID  TYPE  STATE  CREATED  RELEASE\n", "");
    let waiting = record(&rig, &app, 1, json!({ "type": "web", "state": "pending" })).await;
    let up = record(
        &rig,
        &app,
        2,
        json!({ "type": "web", "state": "up", "id": "host1-00000002-0d4b-4b7c-8d0f-3c1b7e0a1d11", "host_id": "host1" }),
    )
    .await;
    let down = record(&rig, &app, 3, json!({ "state": "down" })).await;
    flynn(&["-q"]).await.assert_eq(0, "UUID\nhost1-UUID\n", "");
    assert_eq!(flynn(&["-aq"]).await.data(), format!("{waiting}\nhost1-{up}\n{down}\n"));
    assert_eq!(flynn(&["-aqt", "run"]).await.data(), format!("{down}\n"));
    let table = flynn(&["-c"]).await.data();
    let rows: Vec<_> = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>()).collect();
    assert_eq!(rows[0], ["ID", "TYPE", "STATE", "CREATED", "RELEASE", "COMMAND"]);
    assert_eq!(
        (rows[1][1], rows[1][2], rows[2][2], &rows[2][rows[2].len() - 2..]),
        ("web", "pending", "up", &["run", "it"][..])
    );
    let json: Value = serde_json::from_str(&flynn(&["--json"]).await.data()).unwrap();
    assert_eq!(json[0]["uuid"], json!(waiting));
}

#[tokio::test]
async fn kill_continues_after_a_failure() {
    let rig = Rig::start().await;
    let (app, _) = rig.shop().await;
    let job = record(&rig, &app, 1, json!({ "state": "pending" })).await;
    let output = rig.flynn(&["-a", "shop", "kill", &job, "bad"]).await;
    let errors = "ERROR: could not kill job UUID: validation_error: cannot kill a job which has not been placed on a host\n\
                  ERROR: could not kill job bad: controller: resource not found\n\
                  Could not kill all jobs.\n";
    output.assert_eq(1, "", errors);
}

#[tokio::test]
async fn scaling_says_what_changes() {
    let rig = Rig::start().await;
    let (app, first) = rig.shop().await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["-a", "shop", "scale"], words].concat()).await;
    flynn(&[]).await.assert_eq(0, "", "");
    flynn(&["-n", "web=3,active,disk=ssd"]).await.assert_eq(0, "scaling web: 0=>3\n\n", "");
    let formation = rig.get(&format!("/apps/shop/formations/{}", first.id)).await;
    assert_eq!(formation["tags"], json!({ "web": { "active": "true", "disk": "ssd" } }));
    flynn(&["-n", "web=3", "worker=1"]).await.assert_eq(0, "scaling worker: 0=>1\n\n", "");
    flynn(&[]).await.assert_eq(0, "web=3 worker=1\n", "");
    flynn(&["web=1", "zz=1"]).await.assert_eq(1, "", "ERROR: unknown process types: \"zz\"\n");
    flynn(&["web"]).await.assert_eq(1, "", "ERROR: scale args must be of the form <typ>=<spec>\n");
    flynn(&[]).await.assert_eq(0, "web=3 worker=1\n", "");
    let second = rig.release(&app, json!({})).await;
    flynn(&["--no-wait", "web=1"]).await.assert_eq(0, "scaling web: 0=>1\n\n", "");
    let all = flynn(&["--all"]).await.data();
    assert_eq!(all, format!("{} (current)\nweb=1\n\n{}\nweb=3 worker=1\n", second.id, first.id));
    flynn(&["--all", "--release", &first.id]).await.assert_eq(
        1,
        "",
        "ERROR: Can't use --all in combination with --release\n",
    );
    flynn(&["--all", "web=1"]).await.assert_eq(1, "", "ERROR: Can't use --all when scaling\n");
}

#[tokio::test]
async fn jobs_that_do_not_run_are_listed_with_the_reason() {
    let rig = Rig::start().await;
    let (app, _) = rig.shop().await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["-a", "shop", "ps"], words].concat()).await.data();
    record(&rig, &app, 1, json!({ "type": "web", "state": "up" })).await;
    record(&rig, &app, 2, json!({ "type": "web", "state": "down", "exit_status": 3 })).await;
    assert!(!flynn(&[]).await.contains("REASON"));
    let reason = "no host has tag disk=ssd";
    record(&rig, &app, 3, json!({ "type": "web", "state": "blocked", "host_error": reason })).await;
    let ends = |table: &str| {
        let ends = table.lines().map(|line| line.rsplit("  ").next().unwrap_or_default().to_owned());
        ends.collect::<Vec<_>>()
    };
    assert_eq!(ends(&flynn(&[]).await), ["REASON", "", reason]);
    assert_eq!(ends(&flynn(&["-a", "-c"]).await), ["REASON", "", "exit status 3", reason]);
    record(&rig, &app, 4, json!({ "type": "web", "state": "starting", "restarts": 1 })).await;
    let again = "started again, the last one ended: exit status 3";
    assert_eq!(ends(&flynn(&[]).await), ["REASON", "", reason, again]);
}

/// Starts a command that scales `shop`; returns its request once the cluster has it.
async fn scaling(rig: &Rig) -> (tokio::process::Child, Value) {
    let mut scaling = rig.home.command(&["-a", "shop", "scale", "web=1"]);
    let scaling = scaling.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    loop {
        let events = rig.get("/events?object_types=scale_request").await;
        if let Some(event) = events.get(0) {
            return (scaling, event["data"].clone());
        }
        tokio::time::sleep(Duration::from_millis(10)).await; // poll interval
    }
}

#[tokio::test]
async fn blocked_scaling_fails_with_the_reason() {
    let rig = Rig::start().await;
    let (app, release) = rig.shop().await;
    let (scaling, mut request) = scaling(&rig).await;
    request["error"] =
        json!("web job failed to start: exit status 3\nthe last lines of job host1-1:\n  no configuration");
    let _: Value = rig.send(Method::PUT, &format!("/apps/{}/scale/{}", app.id, release.id), &request).await;
    let result = tokio::time::timeout(flynn_test_support::timeout::seconds(60), scaling.wait_with_output())
        .await
        .unwrap()
        .unwrap();
    let output = String::from_utf8(result.stderr).unwrap();
    assert_eq!((result.status.code(), output.trim_end()), (Some(1), request["error"].as_str().unwrap()));
    let formation = rig.get(&format!("/apps/shop/formations/{}?expand=true", release.id)).await;
    assert_eq!(formation["pending_scale_request"]["id"], request["id"], "the cluster goes on trying");
}

#[tokio::test]
async fn scaling_waits_for_the_scheduler_also_over_a_lost_connection() {
    let rig = Rig::start().await;
    let (app, release) = rig.shop().await;
    let (scaling, request) = scaling(&rig).await;
    record(&rig, &app, 1, json!({ "type": "web", "state": "up" })).await;
    let mut done = request.clone();
    done["state"] = json!("complete");
    let path = format!("/apps/{}/scale/{}", app.id, release.id);
    let _: Value = rig.send(Method::PUT, &path, &done).await;
    let result = tokio::time::timeout(flynn_test_support::timeout::seconds(60), scaling.wait_with_output())
        .await
        .unwrap()
        .unwrap();
    let text = String::from_utf8(result.stdout).unwrap();
    let lines: Vec<_> = text.lines().collect();
    assert_eq!(
        (result.status.code(), lines.len(), lines[0], lines[1]),
        (Some(0), 5, "scaling web: 0=>1", ""),
        "{text}"
    );
    assert!(lines[2].contains(" ==> web 00000001-") && lines[2].ends_with(" up"), "{text}");
    assert!(lines[4].starts_with("scale completed in "), "{text}");
}

#[tokio::test]
async fn a_deployment_that_fails_fails_the_command() {
    let rig = Rig::start().await;
    let (app, release) = rig.shop().await;
    let _: Value = rig.send(Method::POST, "/apps/shop", &json!({ "deploy_timeout": 1 })).await;
    let path = format!("/apps/{}/formations/{}", app.id, release.id);
    let _: Value = rig.send(Method::PUT, &path, &json!({ "processes": { "web": 1 } })).await;
    // No scheduler is there to start anything.
    let output = rig.flynn(&["-a", "shop", "env", "set", "A=2"]).await;
    assert_eq!((output.status, output.stdout.as_str()), (1, ""));
    assert!(!output.stderr.trim().is_empty() && !output.stderr.contains("Created release"), "{output:?}");
}
