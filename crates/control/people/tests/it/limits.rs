//! One team tries to use up something that all teams share.

use flynn_test_controller::{Company, http_route, id_of};
use serde_json::{Map, Value, json};

async fn set_limit(company: &Company, name: &str, limit: i64) {
    company.controller.put(&format!("/teams/web/limits/{name}"), &json!({ "limit": limit })).await.empty();
}

fn tcp_route(port: u16) -> Value {
    json!({ "type": "tcp", "service": "shop-web", "port": port })
}

fn release_with_services(company: &Company, names: impl IntoIterator<Item = String>) -> Value {
    let mut processes = Map::new();
    for (index, name) in names.into_iter().enumerate() {
        processes.insert(format!("type{index}"), json!({ "ports": [{ "service": { "name": name } }] }));
    }
    json!({ "app_id": company.shop.id, "processes": processes })
}

#[tokio::test]
async fn only_a_cluster_administrator_takes_a_port_outside_of_the_range() {
    let company = Company::new().await;
    let admin = company.member("admin", "web", "admin").await;

    admin.post("/apps/shop/routes", tcp_route(1112)).await.says(403, "3000 to 3500");
    let inside = id_of(&admin.post("/apps/shop/routes", tcp_route(3001)).await);
    admin.put(&format!("/apps/shop/routes/tcp/{inside}"), tcp_route(2222)).await.says(403, "3000 to 3500");

    let outside = id_of(&company.controller.post("/apps/shop/routes", &tcp_route(2222)).await);
    admin.put(&format!("/apps/shop/routes/tcp/{outside}"), tcp_route(2222)).await.says(200, "");
}

#[tokio::test]
async fn one_team_cannot_take_all_tcp_ports() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;

    for _ in 0..100 {
        developer.post("/apps/shop/routes", tcp_route(0)).await.says(200, "");
    }

    developer.post("/apps/shop/routes", tcp_route(0)).await.says(403, "flynn team quota web tcp-ports=101");
}

#[tokio::test]
async fn apps_and_routes_count_however_a_team_gets_them() {
    let company = Company::new().await;
    let admin = company.member("admin", "web", "admin").await;
    company.controller.put("/teams/rival/members/admin@example.com", &json!({ "role": "admin" })).await.empty();
    let deleted = id_of(&admin.post("/apps?team=web", json!({ "name": "deleted" })).await);
    admin.delete("/apps/deleted").await.empty();

    set_limit(&company, "apps", 1).await;
    admin.post("/apps?team=web", json!({})).await.says(403, "apps=1");
    admin.post("/apps/other/access", json!({ "team": "web" })).await.says(403, "apps=1");
    admin.post(&format!("/deleted/{deleted}"), Value::Null).await.says(403, "apps=1");

    company.controller.delete("/teams/web/limits/apps").await.empty();
    set_limit(&company, "routes", 1).await;
    admin.post("/apps/shop/routes", http_route("more.org", "/", "shop-web")).await.says(403, "routes=1");
    admin.put("/apps/shop/name", json!({ "name": "store" })).await.says(403, "routes=1");

    let rules: Value = admin.get("/teams/web/rules").await.json();
    let routes = rules["limits"].as_array().unwrap().iter().find(|it| it["name"] == "routes");
    assert_eq!(routes, Some(&json!({ "name": "routes", "limit": 1, "is_default": false, "used": 2 })));
}

#[tokio::test]
async fn one_release_cannot_crowd_out_the_services_of_others() {
    let company = Company::new().await;
    let (token, _) = company.deploy_token(&company.member("developer", "web", "developer").await).await;
    let numbered = |count: usize| release_with_services(&company, (0..count).map(|number| format!("a{number}")));

    token.post("/releases", release_with_services(&company, ["a".repeat(64)])).await.says(400, "63 characters");
    token.post("/releases", numbered(200)).await.says(400, "200 services");

    set_limit(&company, "services", 3).await;
    token.post("/releases", numbered(3)).await.says(403, "services=4");
    token.post("/releases", numbered(2)).await.says(200, "");
}

#[tokio::test]
async fn a_team_with_a_disk_limit_gets_only_volumes_that_fit() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    let mount = async |gigabytes: i64| {
        let mount = json!({ "job_type": "web", "path": "/data", "size_bytes": gigabytes << 30 });
        developer.put("/apps/shop/volume-mounts", mount).await
    };
    let formation = format!("/apps/shop/formations/{}", company.release.id);
    let scale = async |count: i64| developer.put(&formation, json!({ "processes": { "web": count } })).await;
    set_limit(&company, "disk", 25 << 30).await;

    mount(0).await.says(403, "needs a size");
    mount(30).await.says(403, "disk=25GB");
    mount(10).await.empty();
    scale(2).await.says(200, "");
    scale(3).await.says(403, "disk=25GB");

    let large = json!({ "temp_disk": { "limit": 20_i64 << 30 } });
    let job = json!({ "release": company.release.id, "resources": large });
    developer.post("/apps/shop/jobs", job).await.says(403, "disk=25GB");
    for (web, reason) in
        [(json!({ "resources": large }), "disk=25GB"), (json!({ "volumes": [{ "path": "/more" }] }), "needs a size")]
    {
        let release = json!({ "app_id": company.shop.id, "processes": { "web": web } });
        let id = id_of(&developer.post("/releases", release).await);
        developer.post("/apps/shop/deploy", json!({ "id": id })).await.says(403, reason);
    }
}

#[tokio::test]
async fn the_hanging_builds_of_one_team_leave_places_for_the_others() {
    let company = Company::new().await;
    let queue = async |app: &str| {
        let source = json!({ "kind": "example", "location": "static" });
        company.controller.post(&format!("/apps/{app}/builds"), &source).await.says(200, "");
    };
    let claim = async |query: &str| -> Value {
        company.controller.post(&format!("/builds/claim{query}"), &Value::Null).await.json()
    };
    for _ in 0..10 {
        queue(&id_of(&company.controller.post("/apps?team=web", &json!({})).await)).await;
    }

    assert!(!claim("").await.is_null());
    assert!(claim("?reserved=true").await.is_null());
    queue("other").await;
    assert_eq!(claim("?reserved=true").await["build"]["app"], company.other.id);

    for _ in 1..8 {
        assert!(!claim("").await.is_null());
    }
    assert!(claim("").await.is_null());
    assert_eq!(company.controller.get("/apps/shop/build-time-limit").await.json::<Value>(), 360);
}

#[tokio::test]
async fn a_team_sends_only_so_many_test_messages() {
    let company = Company::new().await;
    let admin = company.member("admin", "web", "admin").await;
    let channel = json!({ "kind": "slack", "target": "http://127.0.0.1:1/hook", "team": "web" });
    let test = format!("/notification-channels/{}/test", id_of(&admin.post("/notification-channels", channel).await));

    for _ in 0..30 {
        admin.post(&test, Value::Null).await.says(400, "is private");
    }

    admin.post(&test, Value::Null).await.says(403, "test-messages=30");
}
