//! The background tasks that a controller runs in each mode, and their last results.

use flynn_controller::Mode;
use flynn_test_controller::{Caller, Company, Controller, KEY, authorization};
use flynn_test_support::timeout::seconds;
use flynn_types::access::component_key;
use serde_json::{Value, json};

const PATH: &str = "/.well-known/status?tasks=true";

async fn tasks(controller: &Controller) -> Vec<Value> {
    let status: Value = controller.get(PATH).await.json();
    status["data"]["detail"]["tasks"].as_array().expect("a list of tasks").clone()
}

#[tokio::test]
async fn the_status_has_the_last_result_of_each_task() {
    // The route of this site needs the app `controller`, which does not exist here.
    let controller = Controller::start_with(|config| config.dashboard_domain = "login.example.com".into()).await;

    let tasks = flynn_test_support::wait::until("each task has made a pass", seconds(60), async || {
        let tasks = tasks(&controller).await;
        let have_passed = !tasks.is_empty() && tasks.iter().all(|task| !task["finished_at"].is_null());
        if have_passed { Ok(tasks) } else { Err(tasks) }
    })
    .await;

    let results: Vec<_> = tasks.iter().map(|task| json!([task["name"], task["error"]])).collect();
    let expected = [
        json!(["autoscaler", null]),
        json!(["builds", null]),
        json!(["dashboard-route", "the cluster has no system app controller yet"]),
        json!(["deletions", null]),
        json!(["expiry", null]),
        json!(["old-records", null]),
        json!(["operations", null]),
        json!(["previews", null]),
    ];
    assert_eq!(results, expected);

    // The status page shows its report to whole private networks, so its component gets no reasons.
    let status_page = Caller { controller: &controller, authorization: authorization(&component_key(KEY, "status")) };
    let text = status_page.get(PATH).await.text();
    assert!(text.contains("flynn-host status") && !text.contains("no system app"), "{text}");
}

#[tokio::test]
async fn the_controller_of_a_restore_runs_no_tasks() {
    let controller = Controller::start_in(Controller::database().await, Mode::Restore, |_| {}).await;

    controller.app("shop").await;
    assert_eq!(tasks(&controller).await, Vec::<Value>::new());
}

#[tokio::test]
async fn only_administrators_see_the_tasks() {
    let company = Company::new().await;
    let member = company.member("admin", "web", "admin").await;

    let status: Value = member.get(PATH).await.json();
    assert_eq!(status, json!({ "data": { "status": "healthy", "version": "dev" } }));
}
