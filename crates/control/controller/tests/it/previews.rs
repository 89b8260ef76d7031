//! Previews from the payloads that GitHub and GitLab publish, up to their builds.

use std::sync::{Arc, Mutex};

use aws_lc_rs::hmac;
use axum::Json;
use axum::extract::Path;
use axum::http::Method;
use flynn_test_controller::{Company, MARKER, Response, http_route};
use flynn_test_support::{install, timeout, wait};
use flynn_types::controller::App;
use flynn_types::preview::{PreviewState, Previews};
use flynn_types::source::{BuildAssignment, Repository};
use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;

const PREVIEWS: &str = "/apps/shop/previews";
const SETTINGS: &str = "/apps/shop/preview-settings";

struct Shop {
    company: Company,
    repository: Repository,
}

fn read_json(path: std::path::PathBuf) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

/// Returns GitHub's events for these actions on its pull request 2.
fn github<const N: usize>(actions: [&str; N]) -> [Value; N] {
    let events = read_json(install::github_payloads());
    let event = events.as_array().unwrap().iter().find(|event| event["name"] == "pull_request").unwrap();
    actions
        .map(|action| event["examples"].as_array().unwrap().iter().find(|it| it["action"] == action).unwrap().clone())
}

impl Shop {
    async fn with_previews(settings: Value) -> Self {
        let company = Company::new().await;
        company.execute("DELETE FROM builds").await;
        let connection = json!({ "url": "git@example.com:web/shop.git", "branch": "master" });
        let repository = company.controller.put("/apps/shop/repository", &connection).await.json();
        company.controller.put(SETTINGS, &settings).await.empty();
        Self { company, repository }
    }

    async fn deliver(&self, payload: &Value) -> Response {
        let (body, secret) = (payload.to_string(), &self.repository.webhook_secret);
        let signature = hex::encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), body.as_bytes()));
        let signature = format!("sha256={signature}");
        let headers = match payload.get("object_kind") {
            Some(_) => [("X-Gitlab-Event", "Merge Request Hook"), ("X-Gitlab-Token", secret)],
            None => [("X-GitHub-Event", "pull_request"), ("X-Hub-Signature-256", &signature)],
        };
        let path = self.repository.webhook_url.trim_start_matches("https://controller.example.com");
        self.company.controller.raw(Method::POST, path, &headers, &body).await
    }

    /// Pushes the commit whose id repeats `digit` to a pull request at GitHub.
    async fn push(&self, number: u32, digit: &str) {
        let [mut event] = github(["synchronize"]);
        event["number"] = number.into();
        event["pull_request"]["number"] = number.into();
        event["pull_request"]["head"]["sha"] = digit.repeat(40).into();
        self.deliver(&event).await.says(200, "was requested");
    }

    async fn shows(&self, text: &str) {
        self.company.controller.wait_for_text(PREVIEWS, text).await;
    }

    async fn claim_build(&self) -> Option<BuildAssignment> {
        self.company.controller.post("/builds/claim", &Value::Null).await.json()
    }

    async fn states(&self) -> Vec<PreviewState> {
        self.company.controller.get(PREVIEWS).await.json::<Previews>().previews.iter().map(|it| it.state).collect()
    }
}

/// A stub of GitHub that records the first digit of the commit and the state of each status.
struct Provider {
    statuses: Arc<Mutex<Vec<String>>>,
    _serving: AbortOnDropHandle<()>,
}

impl Provider {
    async fn of(shop: &Shop) -> Self {
        let statuses = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&statuses);
        let record = async move |Path(commit): Path<String>, Json(status): Json<Value>| {
            shared.lock().unwrap().push(format!("{commit:.1} {}", status["state"].as_str().unwrap()));
        };
        let router = axum::Router::new().route("/api/v3/repos/web/shop/statuses/{commit}", axum::routing::post(record));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/web/shop", listener.local_addr().unwrap());
        let serving = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });

        let controller = &shop.company.controller;
        controller.put("/notification-settings", &json!({ "allowed_networks": ["127.0.0.1"] })).await.says(200, "");
        controller.put("/apps/shop/preview-token", &json!({ "token": "token", "url": url })).await.empty();
        Self { statuses, _serving: AbortOnDropHandle::new(serving) }
    }

    /// Waits for a status, and returns all statuses so far.
    async fn wait_for(&self, expected: &str) -> Vec<String> {
        wait::until(expected, timeout::seconds(30), async || {
            let statuses = self.statuses.lock().unwrap().clone();
            statuses.iter().any(|status| status == expected).then_some(statuses)
        })
        .await
    }
}

#[tokio::test]
async fn a_pull_request_at_github_is_built_by_its_commit_and_stays_closed_after_a_late_event() {
    let shop = Shop::with_previews(json!({})).await;
    let controller = &shop.company.controller;
    let [opened, labeled, closed, pushed] = github(["opened", "labeled", "closed", "synchronize"]);
    shop.deliver(&labeled).await.says(200, "no new code");

    shop.deliver(&opened).await.says(200, "A preview was requested");
    shop.deliver(&opened).await.says(200, "repeated");

    shop.shows("building").await;
    let BuildAssignment { build, ssh_key, .. } = shop.claim_build().await.unwrap();
    assert_eq!(build.source.branch, opened["pull_request"]["head"]["sha"]);
    assert!(ssh_key.contains("PRIVATE KEY"));
    let release = controller.get("/apps/shop-pr-2/release").await.text();
    assert!(
        release.contains("FLYNN_PREVIEW_URL") && !release.contains("SECRET") && !release.contains("OF_TYPE"),
        "{release}"
    );
    controller.get("/apps/shop-pr-2/route-policies").await.says(200, "staff");

    // The deploy key is only for the builds that the controller asks for.
    controller.post(&format!("/builds/{}/progress", build.id), &json!({ "number": 1, "state": "succeeded" })).await;
    controller.post("/apps/shop-pr-2/builds", &json!(build.source)).await.says(200, "queued");
    assert_eq!(shop.claim_build().await.unwrap().ssh_key, "");

    shop.deliver(&closed).await.says(200, "being deleted");
    shop.deliver(&pushed).await.says(200, "a later one has come first");
    assert_eq!(shop.states().await, [PreviewState::Deleting]);
}

#[tokio::test]
async fn a_preview_has_as_much_shared_memory_as_its_parent() {
    let shop = Shop::with_previews(json!({})).await;
    let controller = &shop.company.controller;
    let mut release = json!(shop.company.release);
    release["id"] = "".into();
    release["processes"]["web"]["env"]["FLYNN_SHM_SIZE"] = "256MB".into();
    let release: Value = controller.post("/releases", &release).await.json();
    controller.put("/apps/shop/release", &json!({ "id": release["id"] })).await.says(200, "");

    controller.post(PREVIEWS, &json!({ "branch": "cart" })).await.says(200, "cart");
    shop.shows("building").await;

    let release: Value = controller.get("/apps/shop-cart/release").await.json();
    assert_eq!(release["processes"]["web"]["env"], json!({ "FLYNN_SHM_SIZE": "256MB" }));
}

#[tokio::test]
async fn the_preview_of_a_grpc_server_gets_its_requests_in_the_same_protocol() {
    let shop = Shop::with_previews(json!({})).await;
    let controller = &shop.company.controller;
    let mut route = http_route("grpc.shop.org", "/", "shop-web");
    route["backend_protocol"] = "h2c".into();
    controller.post("/apps/shop/routes", &route).await.says(200, "h2c");

    controller.post(PREVIEWS, &json!({ "branch": "cart" })).await.says(200, "cart");
    shop.shows("building").await;

    controller.get("/apps/shop-cart/routes").await.says(200, "h2c");
}

#[tokio::test]
async fn the_preview_of_an_app_without_routes_is_not_public_either() {
    let shop = Shop::with_previews(json!({})).await;
    let controller = &shop.company.controller;
    shop.company.execute("UPDATE http_routes SET deleted_at = now() WHERE service = 'shop-web'").await;

    controller.post(PREVIEWS, &json!({ "branch": "cart" })).await.says(200, "cart");
    shop.shows("building").await;

    let routes: Value = controller.get("/apps/shop-cart/routes").await.json();
    assert_eq!(routes, json!([]));
    assert!(!controller.get(PREVIEWS).await.text().contains("shop-cart.example.com"));
}

#[tokio::test]
async fn a_merge_request_at_gitlab_waits_for_a_free_place_and_expires() {
    let shop = Shop::with_previews(json!({ "max": 1 })).await;
    shop.company.controller.post(PREVIEWS, &json!({ "branch": "cart" })).await.says(200, "cart");

    shop.deliver(&read_json(install::gitlab_payloads().join("merge_request.json"))).await.says(200, "was requested");

    shop.shows("the app has its 1 previews").await;
    shop.company.controller.delete("/apps/shop-cart").await.says(200, "");
    shop.shows("shop-pr-1").await;

    shop.company.execute("UPDATE previews SET requested_at = now() - interval '7 days'").await;
    shop.shows("deleting").await;
}

#[tokio::test]
async fn each_commit_from_a_fork_needs_an_approval_and_gets_no_variable() {
    let shop = Shop::with_previews(json!({ "inherit": ["SECRET"] })).await;
    let developer = shop.company.member("developer", "web", "developer").await;
    let viewer = shop.company.member("viewer", "web", "viewer").await;
    let [mut event] = github(["synchronize"]);
    event["pull_request"]["head"]["repo"]["id"] = 7.into();
    let (path, approval) =
        (format!("{PREVIEWS}/pr-2/approval"), json!({ "commit": event["pull_request"]["head"]["sha"] }));

    shop.deliver(&event).await.says(200, "was requested");
    shop.shows("needs-approval").await;
    assert_eq!(viewer.put(&path, approval.clone()).await.status, 403);
    assert!(shop.claim_build().await.is_none());

    developer.put(&path, approval.clone()).await.empty();
    shop.shows("building").await;
    assert!(!developer.get("/apps/shop-pr-2/release").await.text().contains("SECRET"));

    event["pull_request"]["head"]["sha"] = "b".repeat(40).into();
    shop.deliver(&event).await.says(200, "was requested");
    developer.put(&path, approval).await.says(409, "the newest commit");
    shop.shows("needs-approval").await;
}

#[tokio::test]
async fn the_data_and_variables_of_a_protected_app_need_its_admins_decision() {
    for settings in
        [json!({ "data": "unmasked" }), json!({ "data": "masked", "mask": "true" }), json!({ "inherit": ["SECRET"] })]
    {
        let shop = Shop::with_previews(json!({})).await;
        let developer = shop.company.member("developer", "web", "developer").await;
        let admin = shop.company.member("admin", "web", "admin").await;
        let (deployer, _) = shop.company.deploy_token(&admin).await;
        assert_eq!(deployer.put(SETTINGS, settings.clone()).await.status, 403);
        developer.put(SETTINGS, settings.clone()).await.empty();

        shop.company.protect_shop().await;

        assert_eq!(developer.put(SETTINGS, settings.clone()).await.status, 403);
        developer.post(PREVIEWS, json!({ "branch": "cart" })).await.says(200, "cart");
        shop.shows(r#""detail":"the app is protected, so an admin has to confirm"#).await;
        admin.put(SETTINGS, settings).await.empty();
        assert!(!admin.get(PREVIEWS).await.json::<Previews>().seed.error.contains("protected"));
    }
}

#[tokio::test]
async fn a_reopened_request_keeps_its_preview_when_its_closing_arrives_last() {
    let shop = Shop::with_previews(json!({})).await;
    let [opened, closed, mut reopened] = github(["opened", "closed", "reopened"]);
    reopened["pull_request"]["updated_at"] = "2020-01-01T00:00:00Z".into();
    shop.deliver(&opened).await.says(200, "was requested");

    shop.deliver(&reopened).await.says(200, "repeated");

    shop.deliver(&closed).await.says(200, "a later one has come first");
}

#[tokio::test]
async fn a_developer_cannot_read_what_the_masking_command_prints() {
    let shop = Shop::with_previews(json!({ "data": "masked", "mask": "bin/mask" })).await;
    let developer = shop.company.member("developer", "web", "developer").await;
    shop.company.controller.wait_for_text("/apps", "shop-seed-").await;
    let apps: Vec<App> = developer.get("/apps").await.json();
    let seed = apps.iter().find(|app| app.name.starts_with("shop-seed-")).unwrap();

    for path in ["log", "log/search"] {
        assert_eq!(developer.get(&format!("/apps/{}/{path}", seed.id)).await.status, 403);
    }
}

#[tokio::test]
async fn a_token_is_never_shown_and_goes_to_no_private_address_that_is_not_allowed() {
    let shop = Shop::with_previews(json!({})).await;
    let provider = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let token = json!({ "token": MARKER, "url": format!("http://{}/web/shop", provider.local_addr().unwrap()) });
    shop.company.controller.put("/apps/shop/preview-token", &token).await.empty();

    shop.deliver(&github(["opened"])[0]).await.says(200, "was requested");

    shop.shows("is private or part of the platform").await;
    assert!(!shop.company.controller.get(PREVIEWS).await.text().contains(MARKER));
}

#[tokio::test]
async fn pushing_during_a_build_ends_the_pending_status_of_the_earlier_commit() {
    let shop = Shop::with_previews(json!({})).await;
    let provider = Provider::of(&shop).await;
    shop.push(2, "a").await;
    provider.wait_for("a pending").await;

    shop.push(2, "b").await;

    assert_eq!(provider.wait_for("b pending").await, ["a pending", "a error", "b pending"]);
}

#[tokio::test]
async fn pushing_after_a_build_keeps_the_result_of_the_earlier_commit() {
    let shop = Shop::with_previews(json!({})).await;
    let provider = Provider::of(&shop).await;
    shop.push(2, "a").await;
    shop.shows("building").await;
    shop.company.execute("UPDATE builds SET state = 'succeeded'").await;
    provider.wait_for("a success").await;

    shop.push(2, "b").await;

    assert_eq!(provider.wait_for("b pending").await, ["a pending", "a success", "b pending"]);
}

#[tokio::test]
async fn pushing_keeps_the_status_of_a_commit_that_another_pull_request_still_has() {
    let shop = Shop::with_previews(json!({})).await;
    let provider = Provider::of(&shop).await;
    shop.push(2, "a").await;
    shop.push(3, "a").await;
    provider.wait_for("a pending").await;

    shop.push(2, "b").await;

    let statuses = provider.wait_for("b pending").await;
    assert!(statuses.iter().all(|status| status.ends_with("pending")), "{statuses:?}");
}
