//! The API as the dashboard uses it.

use flynn_test_controller::{Company, MARKER};
use flynn_types::access::{Action, HIDDEN};
use flynn_types::controller::{App, Release};
use flynn_types::notification::Problem;
use flynn_types::overview::{AppHealth, AppSummary, TimelineEntry, TimelineKind};
use http::Method;
use serde_json::{Value, json};

#[tokio::test]
async fn a_login_cookie_works_only_for_the_dashboards_own_pages() {
    let company = Company::new().await;
    let mut browser = company.join("developer", "web", "developer").await;
    let created = browser.post("/api/apps", json!({ "name": "new" })).await;
    created.json::<App>();
    assert!(!created.headers.contains_key("access-control-allow-origin"));
    browser.get("/api/apps/other", &[]).await.not_found();

    let sibling = "https://shop.example.com";
    browser.post_from(sibling, "/api/apps", json!({})).await.says(403, "this site");
    browser
        .get("/api/apps/shop/terminal", &[("origin", sibling), ("upgrade", "websocket")])
        .await
        .says(403, "this site");
    browser.get("/api/apps", &[("sec-fetch-site", "same-site")]).await.says(403, "this site");

    company.controller.raw(Method::GET, "/apps", &[("cookie", &browser.cookies)], "").await.says(401, "");
    for (_, secret) in browser.cookies.split("; ").filter_map(|cookie| cookie.split_once('=')) {
        company.bearer(secret).get("/apps").await.says(401, "");
    }
}

#[tokio::test]
async fn a_developer_sees_no_value_until_asking_for_it() {
    let company = Company::new().await;
    let browser = company.join("developer", "web", "developer").await;

    let release: Release = browser.get("/api/apps/shop/release", &[("flynn-secrets", "hidden")]).await.json();
    browser.get("/api/apps/shop/env/PGPASSWORD", &[]).await.says(200, MARKER);

    assert_eq!(release.env["SECRET"], HIDDEN);
    let entries = company.audit("actor=developer@example.com&kind=reveal").await;
    assert_eq!(Vec::from_iter(entries.into_iter().map(|entry| entry.description)), ["Reveal PGPASSWORD"]);
}

#[tokio::test]
async fn a_viewer_reads_why_an_app_is_crashing() {
    let company = Company::new().await;
    let viewer = company.member("viewer", "web", "viewer").await;
    let stranger = company.member("stranger", "rival", "admin").await;
    assert_eq!(viewer.get("/apps/shop/summary").await.json::<AppSummary>().health, AppHealth::Stopped);

    for (restarts, state, status) in [(0, "down", Some(1)), (1, "down", Some(3)), (2, "up", None)] {
        let job = json!({
            "uuid": uuid::Uuid::new_v4(), "app": company.shop.id, "release": company.release.id, "type": "web", "state": state,
            "restarts": restarts, "exit_status": status, "meta": { "flynn-job-number": "1" },
        });
        company.controller.put("/apps/shop/jobs/any", &job).await.json::<Value>();
    }

    let [summary]: [AppSummary; 1] = viewer.get("/app-summaries").await.json();
    assert_eq!((summary.health, &*summary.problem), (AppHealth::Crashing, "web.1 exited with status 3"));
    assert_eq!((&*summary.url, &*summary.actions), ("http://shop.example.com/", &[Action::Read][..]));
    let timeline: Vec<TimelineEntry> = viewer.get("/apps/shop/timeline").await.json();
    assert_eq!((timeline[1].kind, &*timeline[1].text), (TimelineKind::Crash, "web.1 exited with status 1"));
    viewer.get("/problems").await.says(200, "shop is crashing");
    assert_eq!(stranger.get("/problems").await.json::<Vec<Problem>>(), []);
}

#[tokio::test]
async fn an_app_that_falls_asleep_between_two_crashes_has_not_recovered() {
    let company = Company::new().await;
    let controller = &company.controller;
    let scale = async |count: i64| {
        let path = format!("/apps/shop/formations/{}", company.release.id);
        controller.put(&path, &json!({ "processes": { "web": count } })).await.json::<Value>();
    };
    let record_job = async |state: &str, restarts: i32| {
        let job = json!({
            "uuid": uuid::Uuid::new_v4(), "app": company.shop.id, "release": company.release.id, "type": "web",
            "state": state, "restarts": restarts, "meta": { "flynn-job-number": "1" },
        });
        controller.put("/apps/shop/jobs/any", &job).await.json::<Value>();
    };
    let is_crashing =
        async || controller.get("/apps/shop/summary").await.json::<AppSummary>().health == AppHealth::Crashing;

    controller.post("/apps/shop", &json!({ "meta": { "sleep.after": "15m" } })).await.json::<Value>();
    scale(1).await;
    for restarts in 0..3 {
        record_job("down", restarts).await;
    }
    assert!(is_crashing().await);

    scale(0).await;
    assert!(!is_crashing().await);

    scale(1).await;
    record_job("down", 0).await;
    assert!(!is_crashing().await, "a visitor has woken the app, and its job has not crashed");

    record_job("up", 0).await;
    record_job("down", 2).await;
    assert!(!is_crashing().await, "only the job that kept crashing was scaled away");
}

#[tokio::test]
async fn an_app_is_linked_under_the_clusters_present_domain_although_another_route_is_older() {
    let controller = Company::new().await.controller;
    for route in controller.get("/apps/shop/routes").await.json::<Vec<Value>>() {
        let [kind, id] = ["type", "id"].map(|field| route[field].as_str().unwrap());
        controller.delete(&format!("/apps/shop/routes/{kind}/{id}")).await;
    }

    for domain in ["shop.10-0-0-1.sslip.io", "shop.example.com"] {
        let route = json!({ "type": "http", "domain": domain, "service": "shop-web" });
        controller.post("/apps/shop/routes", &route).await.json::<Value>();

        let summary: AppSummary = controller.get("/apps/shop/summary").await.json();
        assert_eq!(summary.url, format!("http://{domain}/"));
    }
}

#[tokio::test]
async fn a_new_app_does_not_shift_the_next_page() {
    let controller = Company::new().await.controller;
    let all: Vec<App> = controller.get("/apps").await.json();
    let first: Vec<App> = controller.get("/apps?limit=2").await.json();

    controller.app("newer").await;

    let second: Vec<App> = controller.get(&format!("/apps?limit=2&after={}", first[1].id)).await.json();
    assert_eq!([first, second].concat(), all[..4]);
    controller.get("/apps?limit=many").await.says(400, "limit");
}

#[tokio::test]
async fn a_pasted_env_file_from_windows_reads_like_a_clean_one() {
    let controller = Company::new().await.controller;
    let parsed = controller.post("/env-files", &json!({ "text": "\u{feff}A=1\r\n# note\r\nexport B='x y'\r\n" })).await;
    assert_eq!(parsed.json::<Value>(), json!([{ "name": "A", "value": "1" }, { "name": "B", "value": "x y" }]));
}
