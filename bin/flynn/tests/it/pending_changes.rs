//! `--no-restart` collects changes for the next deployment.

use flynn_types::access::HIDDEN;
use http::Method;
use serde_json::{Value, json};

use crate::rig::{CommandOutput, Rig};

const HEADING: &str = "These changes wait for the next deployment or `flynn restart`:\n";

async fn flynn(rig: &Rig, line: &str) -> CommandOutput {
    rig.flynn(&Vec::from_iter(["-a", "shop"].into_iter().chain(line.split(' ')))).await
}

/// Returns the release that the app's jobs run.
async fn running(rig: &Rig) -> Value {
    rig.get(&format!("/releases/{}", rig.current().await["id"].as_str().unwrap())).await
}

#[tokio::test]
async fn a_person_collects_changes_and_restarts_once() {
    let rig = Rig::start().await;
    rig.scaled_shop().await;
    let before = running(&rig).await;

    let pending = "Pending: Set A, C. The next deployment or `flynn restart` applies it.\n";
    flynn(&rig, "env set --no-restart A=2 C=3").await.assert_eq(0, "", pending);
    for line in ["env unset --no-restart B C", "env set --no-restart -t web T=4", "volume add --no-restart web /data"] {
        flynn(&rig, line).await.data();
    }

    assert_eq!(running(&rig).await, before);
    assert_eq!(flynn(&rig, "env -t web").await.data(), "A=2\nT=4\n");
    assert_eq!(
        flynn(&rig, "ps").await.stderr,
        format!("{HEADING}  Set A, C\n  Unset B, C\n  Set T\n  Add the volume /data\n")
    );

    // Without jobs, a deployment needs no scheduler.
    flynn(&rig, "scale --no-wait web=0").await.data();
    flynn(&rig, "restart").await.data();
    let after = running(&rig).await;
    assert_eq!((&after["env"], &after["processes"]["web"]["env"]), (&json!({ "A": "2" }), &json!({ "T": "4" })));
    assert_eq!(flynn(&rig, "ps").await.stderr, "");
}

#[tokio::test]
async fn a_change_that_a_colleague_collects_during_a_push_outlasts_the_push_and_a_rollback() {
    let rig = Rig::start().await;
    rig.scaled_shop().await;
    flynn(&rig, "env set --no-restart EARLY=1").await.data();
    let mut copy = rig.current().await;
    flynn(&rig, "env set --no-restart LATE=1").await.data();

    copy["id"] = json!("");
    let pushed: Value = rig.send(Method::POST, "/releases", &copy).await;
    let _: Value = rig.send(Method::PUT, "/apps/shop/release", &json!({ "id": pushed["id"] })).await;
    assert_eq!(flynn(&rig, "ps").await.stderr, format!("{HEADING}  Set LATE\n"));

    flynn(&rig, "release rollback -y").await.data();
    assert_eq!(flynn(&rig, "env").await.data(), "A=1\nB=x=y\nLATE=1\n");
}

#[tokio::test]
async fn a_change_that_no_release_could_have_is_not_collected() {
    let rig = Rig::start().await;
    rig.scaled_shop().await;

    for line in ["env set --no-restart =1", "env set --no-restart -t wbe A=1"] {
        assert_eq!(flynn(&rig, line).await.status, 1, "{line}");
    }
    assert_eq!(flynn(&rig, "ps").await.stderr, "");
}

#[tokio::test]
async fn a_stopped_app_gets_the_change_before_it_is_started() {
    let rig = Rig::start().await;
    rig.shop().await;

    flynn(&rig, "env set --no-restart A=2").await.assert_eq(0, "", "Created release UUID.\n");
    assert_eq!(running(&rig).await["env"]["A"], "2");
}

#[tokio::test]
async fn a_person_sends_hidden_values_back_and_discards_a_mistake() {
    let rig = Rig::start().await;
    rig.scaled_shop().await;

    flynn(&rig, &format!("env set --no-restart A={HIDDEN} B=typo")).await.data();
    assert_eq!(flynn(&rig, "env").await.data(), "A=1\nB=typo\n");

    flynn(&rig, "env discard").await.data();
    assert_eq!(flynn(&rig, "env").await.data(), "A=1\nB=x=y\n");
}

#[tokio::test]
async fn a_database_keeps_its_name_if_the_app_does_not_start_and_is_renamed_without_a_restart() {
    let rig = Rig::start().await;
    rig.scaled_shop().await;
    let _: Value = rig.send(Method::POST, "/providers", &json!({ "name": "db", "url": "http://db.invalid" })).await;
    let id = "11111111-1111-1111-1111-111111111111";
    let resource = json!({ "external_id": "1", "env": { "URL": "db://server" } });
    let _: Value = rig.send(Method::PUT, &format!("/providers/db/resources/{id}"), &resource).await;
    flynn(&rig, &format!("resource attach {id} --as ONE --no-restart")).await.data();

    // No scheduler starts the new job, so the deployment fails.
    flynn(&rig, "deployment timeout 1").await.data();
    let failed = flynn(&rig, "resource attach shop/ONE --as TWO").await;
    assert!(failed.status == 1 && failed.stderr.contains("The resource keeps the name ONE."), "{}", failed.stderr);
    assert_eq!(flynn(&rig, "env").await.data(), "A=1\nB=x=y\nONE_URL=db://server\n");

    flynn(&rig, "resource attach ONE --as TWO --no-restart").await.data();
    assert_eq!(flynn(&rig, "env").await.data(), "A=1\nB=x=y\nTWO_URL=db://server\n");
    assert!(flynn(&rig, "ps").await.stderr.ends_with("  Attach TWO\n"));
}
