//! The audit log, and the authors of releases.

use flynn_test_controller::{Company, id_of};
use flynn_types::controller::Release;
use serde_json::{Value, json};
use sqlx::{Connection as _, PgConnection};

#[tokio::test]
async fn a_developers_login_reading_change_and_refusal_are_recorded() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;

    let mut release: Release = developer.get("/apps/shop/release").await.json();
    release.id.clear();
    release.env.insert("COLOUR".into(), "red".into());
    let id = id_of(&developer.post("/releases", json!(release)).await);
    developer.post("/apps/shop/deploy", json!({ "id": id })).await.json::<Value>();
    developer.delete("/apps/shop").await.says(403, "");

    let entries = company.audit("actor=developer@example.com").await;
    let lines: Vec<_> =
        entries.iter().rev().map(|entry| format!("{} {} {:.36}", entry.kind, entry.app, entry.description)).collect();
    let expected = [
        "login  Set a password by a link from cluste",
        "login  Log in the client",
        "reveal shop Reveal OF_TYPE, PGPASSWORD, SECRET",
        "change shop Create a release that changes COLOUR",
        &format!(
            "change shop Deploy the release {:.17}",
            company.controller.get("/apps/shop").await.json::<flynn_types::controller::App>().release_id
        ),
        "refusal shop you need the role admin for the app ",
    ];
    assert_eq!(lines, expected);
    assert_eq!([&entries[0].address, &entries[0].request], ["192.0.2.7", "DELETE /apps/shop"]);
    assert_eq!(company.audit(&format!("count=2&before_id={}", entries[0].id)).await, entries[1..3]);
    for list in ["/apps/shop/releases", "/apps/shop/history", "/apps/shop/deployments", "/events"] {
        assert_eq!(developer.get(list).await.json::<Value>()[0]["author"], "developer@example.com", "{list}");
    }
}

#[tokio::test]
async fn nothing_is_changed_or_revealed_without_its_entry() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    let mut sql = PgConnection::connect_with(&company.controller.database.options()).await.unwrap();
    sqlx::query("ALTER TABLE audit_log ADD CHECK (false) NOT VALID").execute(&mut sql).await.unwrap();

    developer.post("/apps", json!({ "name": "unseen" })).await.says(400, "audit_log");
    developer.get("/apps/shop/release").await.says(400, "audit_log");

    company.controller.get("/apps/unseen").await.not_found();
    company.controller.get("/apps/shop/release").await.json::<Release>();
}

#[tokio::test]
async fn a_daemon_that_polls_a_list_gets_one_entry() {
    let company = Company::new().await;

    for _ in 0..3 {
        company.controller.get("/releases").await.json::<Value>();
    }

    let entries = company.audit("kind=reveal").await;
    assert_eq!(entries.iter().filter(|entry| entry.request == "GET /releases").count(), 1);
}

#[tokio::test]
async fn a_script_that_retries_with_a_revoked_token_cannot_fill_the_log() {
    let company = Company::new().await;
    let admin = company.member("admin", "web", "admin").await;
    let (revoked, token) = company.deploy_token(&admin).await;
    admin.delete(&format!("/tokens/{}", token.id)).await.empty();

    for _ in 0..70 {
        assert_eq!(revoked.get("/apps/shop").await.status.as_u16(), 401);
    }

    assert_eq!(company.audit("kind=refusal&count=100").await.len(), 60);
}
