//! The rights to a project, and what an apply leaves behind. Without hosts, only apps without jobs can be applied.

use flynn_project_types::{Applied, Entry, Plan, Project, Template};
use flynn_test_controller::{Caller, Company, MARKER, http_route, id_of};
use flynn_test_support::{timeout, wait};
use flynn_types::operation::{Operation, OperationState};
use flynn_types::project::{BORROWED_VOLUMES, VOLUME_OWNER};
use flynn_types::router::Route;
use serde_json::{Value, json};

const BLOG: &str = "secrets.KEY.generate = 32\n[apps.web]\npublic = true\nsecrets = ['KEY']\nenv.LEVEL = 'info'\n";

pub(crate) fn request(text: &str) -> Value {
    json!({ "project": "blog", "tree": { "is_complete": true, "entries": { "flynn.toml": Entry::file(text) } } })
}

async fn wait_until_ended(caller: &Caller<'_>) -> Operation {
    let operation = async || caller.get("/projects/blog").await.json::<Project>().operation.unwrap();
    wait::until("the apply has ended", timeout::seconds(60), async || operation().await.state.has_ended()).await;
    operation().await
}

pub(crate) async fn apply(caller: &Caller<'_>, request: Value) {
    caller.post("/projects", request).await.json::<Applied>();
    let operation = wait_until_ended(caller).await;
    assert_eq!(operation.state, OperationState::Succeeded, "{operation:?}");
}

#[tokio::test]
async fn only_those_who_may_deploy_all_apps_change_a_project_or_read_its_secrets() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    let viewer = company.member("viewer", "web", "viewer").await;
    let stranger = company.member("stranger", "rival", "admin").await;
    apply(&developer, request(BLOG)).await;
    assert_eq!(developer.post("/project-plans", request(BLOG)).await.json::<Plan>().changes, []);

    stranger.post("/projects", request(BLOG)).await.says(409, "belongs to others");
    assert_eq!(stranger.get("/projects").await.json::<Value>(), json!([]));
    assert_eq!(viewer.get("/projects").await.json::<Vec<Project>>().len(), 1);
    for path in ["/projects/blog/variables", "/projects/blog/export"] {
        stranger.get(path).await.says(404, "no project blog");
        viewer.get(path).await.says(403, "role developer");
    }
    viewer.post("/project-plans", request(BLOG)).await.says(403, "role developer");
    developer.delete("/projects/blog").await.says(403, "role admin");

    company.controller.post("/apps/blog-web/access", &json!({ "is_protected": true })).await.empty();
    developer.post("/projects", request(BLOG)).await.says(403, "protected app blog-web");
}

#[tokio::test]
async fn a_file_takes_in_an_app_of_its_own_team_only_with_approval_and_never_another_teams() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    let mut foreign = request("apps.web.app = 'other'");
    foreign["approve"] = json!(["app/other"]);
    developer.post("/projects", foreign).await.says(400, "other, is taken");

    let exported = developer.get("/projects/shop/export").await.json::<Value>();
    assert!(!exported.to_string().contains(MARKER), "{exported}");

    let mut own = request("[apps.web]\napp = 'shop'\nprocesses.web.count = 0");
    developer.post("/projects", own.clone()).await.says(400, "--approve app/shop");
    own["approve"] = json!(["app/shop"]);
    apply(&developer, own).await;
    assert_eq!(developer.get("/apps/shop/release").await.json::<Value>()["env"]["SECRET"], MARKER);
}

#[tokio::test]
async fn a_file_with_an_oversized_variable_is_refused_before_anything_is_created() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    let file = format!("{BLOG}env.BUNDLE = '{}'", "x".repeat(128 << 10));

    developer.post("/projects", request(&file)).await.says(400, "must have a shorter BUNDLE");

    assert_eq!(developer.get("/projects").await.json::<Value>(), json!([]));
}

#[tokio::test]
async fn an_apply_that_fails_at_its_last_step_goes_back() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    apply(&developer, request(BLOG)).await;

    company.controller.put("/teams/rival/domains/rival.org", &Value::Null).await.empty();
    let file = format!("{}domains = [{{ host = 'rival.org' }}]", BLOG.replace("info", "debug"));
    developer.post("/projects", request(&file)).await.json::<Applied>();

    assert_eq!(wait_until_ended(&developer).await.state, OperationState::Failed);
    assert_eq!(developer.post("/project-plans", request(BLOG)).await.json::<Plan>().changes, []);
}

#[tokio::test]
async fn a_deleted_project_returns_with_its_secrets_when_its_app_is_undeleted() {
    let company = Company::new().await;
    let admin = company.member("admin", "web", "admin").await;
    apply(&admin, request(BLOG)).await;
    let id = id_of(&admin.get("/apps/blog-web").await);

    admin.delete("/projects/blog").await.empty();
    admin.get("/projects/blog").await.says(404, "no project blog");
    admin.post(&format!("/deleted/{id}"), Value::Null).await.json::<Value>();
    assert_eq!(admin.post("/project-plans", request(BLOG)).await.json::<Plan>().changes, []);
}

/// Each app serves a path of the other's domain, so neither could be deleted before the other.
const ENTWINED: &str = "apps.a.domains = [{ host = 'a.org' }, { host = 'b.org', path = '/a' }]
    apps.b.domains = [{ host = 'b.org' }, { host = 'a.org', path = '/b' }]";

#[tokio::test]
async fn a_project_whose_apps_share_domains_is_deleted_whole_or_not_at_all() {
    let company = Company::new().await;
    let admin = company.member("admin", "web", "admin").await;
    apply(&admin, request(&format!("{BLOG}[apps.www]\ndomains = [{{ host = 'blog.org' }}]"))).await;
    let path = id_of(&admin.post("/apps/shop/routes", http_route("blog.org", "/shop/", "shop-web")).await);

    admin.delete("/projects/blog").await.says(400, "another app has a path of blog.org");
    assert_eq!(admin.get("/projects/blog").await.json::<Project>().apps.len(), 2);

    admin.delete(&format!("/apps/shop/routes/http/{path}")).await.empty();
    apply(&admin, request(ENTWINED)).await;
    let ids = [id_of(&admin.get("/apps/blog-a").await), id_of(&admin.get("/apps/blog-b").await)];
    admin.delete("/projects/blog").await.empty();

    admin.post(&format!("/deleted/{}", ids[0]), Value::Null).await.says(200, "b.org/a/ did not come back");
    admin.post(&format!("/deleted/{}", ids[1]), Value::Null).await.json::<Value>();
    admin.get("/apps/blog-b/routes").await.says(200, "a.org");
}

#[tokio::test]
async fn an_apply_does_not_start_an_app_whose_restore_is_unfinished() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    apply(&developer, request(BLOG)).await;

    let mut meta = company.controller.get("/apps/blog-web").await.json::<Value>()["meta"].take();
    meta["flynn-restore-unfinished"] = "mark".into();
    company.controller.post("/apps/blog-web", &json!({ "meta": meta })).await.json::<Value>();

    let changed = request(&BLOG.replace("info", "debug"));
    developer.post("/projects", changed).await.says(409, "the restore of blog-web is unfinished");
}

#[tokio::test]
async fn a_lead_learns_that_a_former_developer_has_applied_a_project_and_connected_its_branch() {
    let company = Company::new().await;
    let lead = company.member("lead", "web", "admin").await;
    let leaver = company.member("leaver", "web", "developer").await;
    let review = async || lead.get("/users/leaver@example.com/footprint").await.json::<Value>();

    apply(&leaver, request(BLOG)).await;
    let app = review().await["apps"][0].take();
    assert_eq!((&app["app"], &app["has_run_code"]), (&json!("blog-web"), &json!(true)));

    leaver.put("/projects/blog/branch", json!({ "url": "https://example.com/blog.git" })).await.json::<Value>();
    assert_eq!(review().await["set_up"][0]["remedy"], "flynn project unfollow blog");
    lead.delete("/projects/blog/branch").await.empty();
    assert!(!review().await.to_string().contains("blog.git"));
}

#[tokio::test]
async fn a_release_that_names_another_apps_volumes_does_not_get_them() {
    let company = Company::new().await;
    let controller = &company.controller;
    let meta = json!({ BORROWED_VOLUMES: "db app data", VOLUME_OWNER: company.other.id });
    let release = json!({ "app_id": company.shop.id, "artifacts": company.release.artifact_ids, "meta": meta });
    let path = format!("/apps/shop/formations/{}", id_of(&controller.post("/releases", &release).await));
    controller.put(&path, &json!({})).await.json::<Value>();

    let expanded: Value = controller.get(&format!("{path}?expand=true")).await.json();
    assert_eq!(expanded["release"]["meta"], json!({ BORROWED_VOLUMES: "db app data" }));
}

#[tokio::test]
async fn a_domain_keeps_its_policy_in_another_app_and_a_renamed_private_app_stays_private() {
    let company = Company::new().await;
    let admin = company.member("admin", "web", "admin").await;
    apply(&admin, request("apps.old.domains = [{ host = 'blog.org' }]")).await;

    let routes: Vec<Value> = admin.get("/apps/blog-old/routes").await.json();
    let route = routes.iter().find(|route| route["domain"] == "blog.org").unwrap();
    let path = format!("/apps/blog-old/route-policies/{}", route["id"].as_str().unwrap());
    company.controller.put(&path, &json!({ "allowed_networks": ["192.0.2.0/24"] })).await;

    apply(&admin, request("apps.old = {}\napps.new.domains = [{ host = 'blog.org' }]")).await;
    let policies = admin.get("/apps/blog-new/route-policies").await.json::<Value>().to_string();
    assert!(policies.contains("192.0.2.0/24"), "{policies}");

    company.controller.put("/apps/blog-old/name", &json!({ "name": "hidden" })).await.json::<Value>();
    assert_eq!(admin.get("/apps/hidden/routes").await.json::<Value>(), json!([]));
}

#[tokio::test]
async fn a_voice_server_gets_one_port_for_tcp_and_udp_and_keeps_each_protocol() {
    let company = Company::new().await;
    let admin = company.member("admin", "web", "admin").await;
    let file = "[apps.web]\napp = 'shop'\nprocesses.web.count = 0\ntcp_ports = [64738]\nudp_ports = [64738, 9987]";
    let mut first = request(file);
    first["approve"] = json!(["app/shop"]);
    apply(&admin, first).await;

    let routes: Vec<Route> = admin.get("/apps/shop/routes").await.json();
    let [tcp, udp, other] = ["shop-port-64738", "shop-udp-64738", "shop-udp-9987"]
        .map(|service| routes.iter().find(|route| route.service == service).unwrap());
    assert_eq!((tcp.is_udp(), udp.is_udp(), udp.port), (false, true, tcp.port));
    assert_ne!(other.port, udp.port);

    let foreign = json!({ "type": "tcp", "service": "other-web", "port": other.port });
    company.controller.post("/apps/other/routes", &foreign).await.says(409, "Duplicate route");

    // An older client sends only the fields that it knows.
    let update = json!({ "type": "tcp", "service": other.service, "port": 3400 });
    assert!(admin.put(&format!("/apps/shop/routes/tcp/{}", other.id), update).await.json::<Route>().is_udp());
    assert_eq!(admin.post("/project-plans", request(file)).await.json::<Plan>().changes, []);
}

#[tokio::test]
async fn a_plan_whose_build_gets_a_generated_secret_can_be_confirmed() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    let file = "secrets.KEY.generate = 32\napps.web.build = { git = 'https://example.com/blog', args.KEY = '${KEY}' }";

    let shown: Plan = developer.post("/project-plans", request(file)).await.json();
    let confirmed: Plan = developer.post("/project-plans", request(file)).await.json();
    assert_ne!(shown.changes, confirmed.changes);
    assert_eq!(shown.digest, confirmed.digest);
}

#[tokio::test]
async fn a_new_cluster_offers_templates_that_need_no_value_and_no_upload() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    let templates: Vec<Template> = developer.get("/templates").await.json();
    assert!(!templates.is_empty());

    for Template { catalogue, name, description } in templates {
        let plan: Plan =
            developer.post("/project-plans", json!({ "template": format!("{catalogue}/{name}") })).await.json();
        assert!(plan.refusals.is_empty() && plan.uploads.is_empty(), "{plan:?}");
        assert!(plan.changes.iter().any(|change| change.setting == "code"), "{plan:?}");
        assert_ne!(description, "");
    }
}
