//! The settings for sleep and autoscaling, and the autoscaler's limits.

use flynn_test_controller::Company;
use flynn_types::controller::{ExpandedFormation, Formation};
use serde_json::{Value, json};

async fn running_shop() -> (Company, String) {
    let company = Company::new().await;
    let formation = format!("/apps/shop/formations/{}", company.release.id);
    company.controller.put(&formation, &json!({ "processes": { "web": 1 } })).await.says(200, "");
    company.execute("DELETE FROM volume_mounts").await;
    (company, formation)
}

#[tokio::test]
async fn routers_and_schedulers_learn_of_sleep_without_a_deployment() {
    let (company, _) = running_shop().await;
    let controller = &company.controller;
    let mut scheduler = controller.stream::<ExpandedFormation>("/formations?since=1970-01-01T00:00:00Z").await;
    while scheduler.next().await.app.is_some() {}
    let events_before = controller.events("route").await.len();

    controller.put("/apps/shop/sleep", &json!({ "after": "15m", "ignore": ["/up"] })).await.says(200, "15m");

    assert_eq!(scheduler.next().await.app.unwrap().meta["sleep.after"], "15m");
    assert_eq!(controller.events("route").await.len(), events_before + 2);
    let policies: Value = controller.get("/route-policies").await.json();
    assert_eq!(policies[&company.route]["demand"], json!({ "sleeps": true, "ignore": ["/up"] }));
    assert!(policies[&company.route]["users"].is_array(), "the route keeps its password");
}

#[tokio::test]
async fn a_mistyped_setting_is_refused_with_an_example() {
    let (company, _) = running_shop().await;
    for (path, body, reason) in [
        ("shop/sleep", json!({ "after": "15" }), "such as 15m"),
        ("shop/sleep", json!({ "after": "15M" }), "such as 15m"),
        ("shop/sleep", json!({ "after": "1h", "ignore": [""] }), "such as /health"),
        ("controller/sleep", json!({ "after": "1h" }), "system app"),
        ("shop/autoscale/web", json!({ "max": 3 }), "such as requests=20"),
        ("shop/autoscale/web", json!({ "min": 4, "max": 3, "cpu": 50 }), "not below min"),
        ("shop/autoscale/web", json!({ "max": 9_000_000, "cpu": 50 }), "MAX_JOBS_PER_PROCESS_TYPE"),
        ("shop/autoscale/wbe", json!({ "max": 3, "cpu": 50 }), "no process type wbe"),
        ("shop/autoscale/web/queue", json!({ "length": 3 }), "such as queue=100"),
    ] {
        company.controller.put(&format!("/apps/{path}"), &body).await.says(400, reason);
    }
    company.controller.post("/apps/shop", &json!({ "meta": { "sleep.after": "soon" } })).await.says(400, "such as 15m");
}

#[tokio::test]
async fn a_long_queue_gets_as_many_jobs_as_the_quota_allows_and_the_timeline_says_why() {
    let (company, formation) = running_shop().await;
    let controller = &company.controller;
    company.execute(r#"UPDATE teams SET quota = '{"jobs": 3}' WHERE name = 'web'"#).await;
    controller.put("/apps/shop/autoscale/web", &json!({ "max": 10, "queue": 100 })).await.says(200, "");

    controller.put("/apps/shop/autoscale/web/queue", &json!({ "length": 700 })).await.empty();

    controller.wait_for_text("/apps/shop/scaling", "has a quota of jobs=3").await;
    assert_eq!(controller.get(&formation).await.json::<Formation>().processes["web"], 3);
    let timeline = controller.get("/apps/shop/timeline").await;
    timeline.says(200, "Scale web from 1 to 3: 700 entries in the queue, at a target of 100 for each job; the team's");
    assert!(!timeline.text().contains("Report the length"));
}
