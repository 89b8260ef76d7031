//! Roles, tokens and quotas in everyday use.

use flynn_http::Client;
use flynn_test_controller::{Company, MARKER, PASSWORD, id_of};
use flynn_types::access::{Invitation, Token};
use flynn_types::controller::{App, Release};
use futures_util::StreamExt as _;
use serde_json::{Value, json};

#[tokio::test]
async fn a_refusal_names_the_role_and_who_can_grant_it() {
    let company = Company::new().await;
    let admin = company.member("admin", "web", "admin").await;
    let viewer = company.member("viewer", "web", "viewer").await;

    viewer
        .post("/apps/shop/push", Value::Null)
        .await
        .says(403, "role developer for the app shop; admin@example.com can grant it");

    admin.put("/apps/shop/access/Viewer@example.com", json!({ "role": "developer" })).await.empty();
    viewer.post("/apps/shop/push", Value::Null).await.json::<App>();
    admin.delete("/teams/web/members/viewer@example.com").await.empty();
    viewer.get("/apps/shop").await.not_found();
}

#[tokio::test]
async fn a_deploy_token_changes_a_release_without_seeing_or_losing_its_variables() {
    let company = Company::new().await;
    let (token, _) = company.deploy_token(&company.member("developer", "web", "developer").await).await;
    let mut release: Release = token.get("/apps/shop/release").await.json();
    release.id.clear();
    release.env.insert("COLOUR".into(), "red".into());

    let created = token.post("/releases", json!(release)).await;

    assert!(!created.text().contains(MARKER));
    let stored: Release = company.controller.get(&format!("/releases/{}", id_of(&created))).await.json();
    assert_eq!(
        [&stored.env["SECRET"], &stored.processes["web"].env["OF_TYPE"], &stored.env["COLOUR"]],
        [MARKER, MARKER, "red"]
    );
    company.protect_shop().await;
    token.post("/releases", json!(release)).await.says(403, "role admin");
}

#[tokio::test]
async fn an_image_that_a_deploy_token_pushes_replaces_the_variables_of_the_previous_image() {
    let company = Company::new().await;
    let controller = &company.controller;
    let (token, _) = company.deploy_token(&company.member("developer", "web", "developer").await).await;
    let image = async |name: &str, env: Value| {
        let mut manifest = flynn_test_controller::manifest();
        manifest["entrypoints"]["_default"]["env"] = env;
        let artifact = json!({ "type": "flynn", "uri": format!("http://images/{name}"), "manifest": manifest });
        id_of(&controller.post("/artifacts", &artifact).await)
    };
    let old = image("old", json!({ "VERSION": "1", "GONE": "1", "CHANGED": "1" })).await;
    let new = image("new", json!({ "VERSION": "2", "CHANGED": "2" })).await;
    let env = json!({ "VERSION": "1", "GONE": "1", "CHANGED": "by a person" });
    // An app may use an image once it has a release with it.
    for artifact in [&new, &old] {
        let release = json!({ "app_id": company.shop.id, "artifacts": [artifact], "env": env });
        let id = id_of(&controller.post("/releases", &release).await);
        controller.put("/apps/shop/release", &json!({ "id": id })).await.says(200, "");
    }

    let shown: Release = token.get("/apps/shop/release").await.json();
    let pushed = Release { id: String::new(), artifact_id: String::new(), artifact_ids: vec![new], ..shown };
    let pushed = id_of(&token.post("/releases?follow_image=true", json!(pushed)).await);

    let stored: Release = controller.get(&format!("/releases/{pushed}")).await.json();
    let values = ["VERSION", "GONE", "CHANGED"].map(|name| stored.env.get(name).map(String::as_str));
    assert_eq!(values, [Some("2"), None, Some("by a person")]);
}

#[tokio::test]
async fn a_deploy_token_changes_the_policy_of_a_route_without_seeing_or_losing_its_users() {
    let company = Company::new().await;
    let (token, _) = company.deploy_token(&company.member("developer", "web", "developer").await).await;
    let mut policy = token.get("/apps/shop/route-policies").await.json::<Value>()[&company.route].clone();
    policy["log_requests"] = true.into();

    token.put(&format!("/apps/shop/route-policies/{}", company.route), policy).await.empty();

    let stored: Value = company.controller.get("/apps/shop/route-policies").await.json();
    assert_eq!(stored[&company.route], json!({ "users": [format!("staff:salt:{MARKER}")], "log_requests": true }));
}

#[tokio::test]
async fn a_deploy_token_neither_sees_nor_loses_the_password_with_which_the_code_was_fetched() {
    let company = Company::new().await;
    let controller = &company.controller;
    let (token, _) = company.deploy_token(&company.member("developer", "web", "developer").await).await;
    let url = format!("https://me:{MARKER}@example.com/shop.git");
    let meta = [("clone_url".to_owned(), url.clone())].into();
    let fetched = Release { id: String::new(), meta, ..company.release.clone() };
    let fetched = id_of(&controller.post("/releases", &json!(fetched)).await);
    controller.put("/apps/shop/release", &json!({ "id": fetched })).await.json::<Value>();

    let shown = token.get("/apps/shop/release").await;
    assert!(!shown.text().contains(MARKER), "{}", shown.text());

    let copy = Release { id: String::new(), ..shown.json() };
    let copy = id_of(&token.post("/releases", json!(copy)).await);
    let stored: Release = controller.get(&format!("/releases/{copy}")).await.json();
    assert_eq!(stored.meta["clone_url"], url);
}

#[tokio::test]
async fn a_token_ends_at_its_date_and_is_stored_only_as_a_hash() {
    let company = Company::new().await;
    let token: Token = company.controller.post("/tokens", &json!({ "name": "ci", "actions": ["run"] })).await.json();
    let caller = company.bearer(&token.secret);
    caller.get("/apps/shop").await.json::<App>();
    caller.get("/apps/controller").await.not_found();

    let mut sql =
        <sqlx::PgConnection as sqlx::Connection>::connect_with(&company.controller.database.options()).await.unwrap();
    let row: String = sqlx::query_scalar("UPDATE tokens SET expires_at = now() RETURNING tokens::text")
        .fetch_one(&mut sql)
        .await
        .unwrap();

    assert!(!row.contains(&token.secret[6..]));
    caller.get("/apps/shop").await.says(401, "");
}

#[tokio::test]
async fn a_stream_has_only_the_teams_events_and_ends_when_the_person_leaves() {
    let company = Company::new().await;
    let viewer = company.member("viewer", "web", "viewer").await;
    let client = Client::new(&company.controller.url).with_authorization(&viewer.authorization);
    let mut events = Box::pin(client.events::<Value>("/events?object_types=release").await.unwrap());
    let timeout = flynn_test_support::timeout::seconds(30);

    let later = id_of(&company.controller.post("/apps?team=web", &json!({})).await);
    for app in [&company.other.id, &later] {
        company.controller.post("/releases", &json!({ "app_id": app, "env": { "A": MARKER } })).await.json::<Release>();
    }
    let event = tokio::time::timeout(timeout, events.next()).await.unwrap().unwrap().unwrap();
    assert_eq!([&event["app"], &event["data"]["env"]["A"]], [&later, "[hidden]"]);

    company.controller.delete("/users/viewer@example.com").await.empty();
    tokio::time::timeout(timeout, events.next()).await.expect("the stream ends").unwrap().unwrap_err();
}

#[tokio::test]
async fn a_team_grows_only_within_its_quota() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    let path = format!("/apps/shop/formations/{}", company.release.id);
    let scale = async |count: i64| developer.put(&path, json!({ "processes": { "web": count } })).await;
    company
        .controller
        .put("/teams/web/quota", &json!({ "jobs": 3, "memory_bytes": 4_i64 << 30, "databases": 2 }))
        .await
        .empty();

    scale(3).await.says(200, "");
    scale(4).await.says(403, "flynn team quota web jobs=4");
    developer.post("/apps/shop/jobs", json!({ "release": company.release.id })).await.says(403, "jobs=3");
    for status in [200, 403] {
        developer.post("/providers/db/resources", json!({ "apps": ["shop"] })).await.says(status, "");
    }
    let web = json!({ "resources": { "memory": { "limit": 2_i64 << 30 } } });
    let larger =
        id_of(&developer.post("/releases", json!({ "app_id": company.shop.id, "processes": { "web": web } })).await);
    developer.post("/apps/shop/deploy", json!({ "id": larger })).await.says(403, "memory=6GB");

    company.controller.put("/teams/web/quota", &json!({ "jobs": 1 })).await.empty();
    scale(2).await.says(200, "");
}

#[tokio::test]
async fn an_invitation_ends_with_the_role_of_its_inviter() {
    let company = Company::new().await;
    let admin = company.member("admin", "web", "admin").await;
    let spare: Invitation =
        admin.post("/invitations", json!({ "email": "spare@example.com", "team": "web" })).await.json();

    company.controller.put("/teams/web/members/admin@example.com", &json!({ "role": "viewer" })).await.empty();

    company.browser("192.0.2.1").accept(&spare).await.says(404, "withdrawn");
}

#[tokio::test]
async fn a_restore_brings_people_and_tokens_but_none_that_were_removed_since() {
    let (backup, cluster) = (Company::new().await, Company::new().await);
    let (_, token) = backup.deploy_token(&backup.member("admin", "web", "admin").await).await;
    backup.join("leaver", "web", "viewer").await;
    let restore = async || {
        for table in ["teams", "users", "grants", "tokens", "audit_log"] {
            let path = format!("/access-records/{table}");
            cluster.controller.post(&path, &backup.controller.get(&path).await.json()).await.empty();
        }
    };

    restore().await;
    cluster.bearer(&token.secret).post("/apps/shop/push", Value::Null).await.json::<App>();
    cluster.browser("192.0.2.1").log_in("leaver", PASSWORD, "").await.says(200, "");

    cluster.controller.delete("/users/leaver@example.com").await.empty();
    cluster.controller.delete(&format!("/tokens/{}", token.id)).await.empty();
    restore().await;
    cluster.bearer(&token.secret).get("/apps").await.says(401, "");
    cluster.browser("192.0.2.1").log_in("leaver", PASSWORD, "").await.says(401, "");
    assert_eq!(
        cluster.audit("actor=admin@example.com").await.len(),
        backup.audit("actor=admin@example.com").await.len()
    );
}

#[tokio::test]
async fn a_deleted_app_is_restored_with_its_roles_and_tokens_but_without_those_that_were_removed() {
    let company = Company::new().await;
    let (pipeline, token) = company.deploy_token(&company.member("admin", "web", "admin").await).await;
    let guest = company.member("guest", "rival", "viewer").await;
    let leaver = company.member("leaver", "rival", "viewer").await;
    for name in ["guest", "leaver"] {
        let path = format!("/apps/shop/access/{name}@example.com");
        company.controller.put(&path, &json!({ "role": "developer" })).await.empty();
    }

    let mut backup = Vec::new();
    for path in ["/access-records/grants", "/access-records/tokens"] {
        backup.push((path, company.controller.get(path).await.json::<Value>()));
    }
    company.controller.delete("/apps/shop/access/leaver@example.com").await.empty();
    company
        .execute("UPDATE apps SET deleted_at = now() WHERE name = 'shop'; UPDATE http_routes SET deleted_at = now()")
        .await;

    // A restore creates a new app, because the deleted one keeps its id. An operator may also repeat the restore.
    company.controller.post("/apps?team=web", &json!({ "name": "shop" })).await.json::<App>();
    for (path, rows) in backup.iter().chain(&backup) {
        company.controller.post(path, rows).await.empty();
    }

    guest.post("/apps/shop/push", Value::Null).await.json::<App>();
    pipeline.post("/apps/shop/push", Value::Null).await.json::<App>();
    pipeline.get("/apps/other").await.not_found();
    leaver.get("/apps/shop").await.not_found();

    let tokens: Vec<Token> = company.controller.get("/tokens").await.json();
    assert_eq!(tokens.iter().find(|listed| listed.id == token.id).unwrap().apps, ["shop"]);
}
