//! A person leaves, or their account was stolen.

use flynn_controller::Mode;
use flynn_test_controller::{Caller, Company, Controller, PASSWORD, RESOURCE, id_of};
use flynn_types::access::{Invitation, Token};
use flynn_types::rotation::RESOURCE_ROTATION;
use serde_json::{Value, json};

fn reset_of(name: &str) -> Value {
    json!({ "email": format!("{name}@example.com"), "is_reset": true })
}

#[tokio::test]
async fn a_reset_ends_everything_that_a_thief_of_the_account_has() {
    let company = Company::new().await;
    let thief = company.member("lead", "web", "admin").await;
    let token: Token = thief.post("/tokens", json!({ "name": "kept" })).await.json();
    let spare: Invitation =
        thief.post("/invitations", json!({ "email": "spare@example.com", "team": "web" })).await.json();

    let link: Invitation = company.controller.post("/invitations", &reset_of("lead")).await.json();

    thief.get("/apps").await.says(401, "");
    company.bearer(&token.secret).get("/apps").await.says(401, "");
    company.browser("192.0.2.2").accept(&spare).await.says(404, "withdrawn");
    company.browser("192.0.2.2").log_in("lead", PASSWORD, "").await.says(401, "");

    let mut owner = company.browser("192.0.2.3");
    owner.accept(&link).await.says(200, "");
    company.log_in_client(&mut owner).await.get("/apps/shop").await.says(200, "");
}

#[tokio::test]
async fn a_contractor_who_has_only_apps_of_a_team_is_removed_from_that_team() {
    let company = Company::new().await;
    let contractor = company.member("contractor", "rival", "developer").await;
    let role = json!({ "role": "developer" });
    company.controller.put("/apps/shop/access/contractor@example.com", &role).await.empty();
    contractor.get("/apps/shop").await.says(200, "");

    company.controller.delete("/teams/web/members/contractor@example.com").await.empty();

    contractor.get("/apps/shop").await.says(404, "");
    company.controller.delete("/teams/web/members/contractor@example.com").await.says(404, "no role");
}

#[tokio::test]
async fn no_new_token_lasts_for_decades() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    let in_a_year = chrono::Utc::now() + chrono::TimeDelta::days(366);

    developer.post("/tokens", json!({ "name": "ci", "expires_at": in_a_year })).await.says(200, "");
    developer
        .post("/tokens", json!({ "name": "ci", "expires_at": "2999-01-01T00:00:00Z" }))
        .await
        .says(400, "400 days");
}

#[tokio::test]
async fn the_admin_of_one_team_cannot_cancel_the_invitations_to_another() {
    let company = Company::new().await;
    let lead = company.member("lead", "web", "admin").await;
    let stranger = company.member("stranger", "rival", "admin").await;
    let invited: Invitation =
        lead.post("/invitations", json!({ "email": "new@example.com", "team": "web" })).await.json();
    company.join("forgetful", "web", "viewer").await;
    let reset: Invitation = company.controller.post("/invitations", &reset_of("forgetful")).await.json();

    for name in ["lead", "forgetful"] {
        let path = format!("/teams/rival/members/{name}@example.com");
        stranger.put(&path, json!({ "role": "admin" })).await.empty();
        stranger.delete(&path).await.empty();
    }

    for link in [invited, reset] {
        company.browser("192.0.2.2").accept(&link).await.says(200, "");
    }
}

#[tokio::test]
async fn a_lead_learns_what_a_former_developer_has_read_and_set_up() {
    let company = Company::new().await;
    let lead = company.member("lead", "web", "admin").await;
    let leaver = company.member("leaver", "web", "admin").await;
    company.controller.put("/teams/rival/members/leaver@example.com", &json!({ "role": "admin" })).await.empty();

    leaver.get("/apps/shop/env/SECRET").await.says(200, "");
    leaver.get("/apps/shop/clone").await.says(200, "");
    for app in ["shop", "other"] {
        let repository = json!({ "url": format!("https://example.com/{app}.git") });
        leaver.put(&format!("/apps/{app}/repository"), repository).await.says(200, "");
    }
    for (caller, expression) in [(&leaver, "0 3 * * *"), (&lead, "0 4 * * *")] {
        caller.post("/apps/shop/schedules", json!({ "expression": expression, "args": ["true"] })).await.says(200, "");
    }
    let channel = json!({ "kind": "slack", "target": "https://chat.example.com/hook", "team": "web" });
    leaver.post("/notification-channels", channel).await.says(200, "");
    leaver.post("/teams/web/tokens", json!({ "name": "pipeline" })).await.says(200, "");
    company.controller.delete("/users/leaver@example.com").await.empty();

    let footprint: Value = lead.get("/users/leaver@example.com/footprint").await.json();

    let shop = &footprint["apps"][0];
    assert_eq!(shop["secrets"], json!(["SECRET", "the code"]));
    assert_eq!(shop["databases"][0]["id"], RESOURCE);
    let set_up = footprint["set_up"].to_string();
    for part in ["shop.git", "0 3 * * *", "chat.example.com", "pipeline"] {
        assert!(set_up.contains(part), "{part}: {set_up}");
    }
    for part in ["other", "0 4 * * *", "/hook"] {
        assert!(!footprint.to_string().contains(part), "{part}: {footprint}");
    }
}

#[tokio::test]
async fn a_database_counts_as_known_after_the_app_that_has_shown_it_is_gone() {
    let company = Company::new().await;
    let leaver = company.member("leaver", "web", "admin").await;
    leaver.post("/apps?team=web", json!({ "name": "staging" })).await.says(200, "");
    leaver.put(&format!("/providers/db/resources/{RESOURCE}/apps/staging"), Value::Null).await.says(200, "");
    leaver.get("/apps/staging/resources").await.says(200, "m4rker");
    leaver.delete(&format!("/providers/db/resources/{RESOURCE}/apps/staging")).await.says(200, "");

    let footprint: Value = company.controller.get("/users/leaver@example.com/footprint?app=shop").await.json();

    assert_eq!(footprint["apps"][0]["databases"][0]["id"], RESOURCE);
}

#[tokio::test]
async fn an_updated_cluster_lists_the_access_that_it_has_kept() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    let (_, token) = company.deploy_token(&developer).await;
    company.execute("UPDATE tokens SET expires_at = '2099-01-01' WHERE kind = 'api'").await;
    company.controller.get("/access-warnings").await.says(200, "[]");

    company.execute("INSERT INTO inherited_access VALUES (true)").await;
    let database = company.controller.database.clone();
    let updated = Controller::start_in(database, Mode::Standalone, |_| {}).await;

    Caller { controller: &updated, authorization: format!("Bearer {}", token.secret) }.get("/apps").await.says(200, "");
    for kept in ["last longer than a new one may: ci", "every origin"] {
        updated.get("/access-warnings").await.says(200, kept);
    }
}

#[tokio::test]
async fn a_teams_token_outlasts_its_creator_and_stays_within_the_team() {
    let company = Company::new().await;
    let leaver = company.member("leaver", "web", "admin").await;
    let lead = company.member("lead", "web", "admin").await;
    let created = leaver.post("/teams/web/tokens", json!({ "name": "pipeline" })).await;
    let token = company.bearer(&created.json::<Token>().secret);
    leaver.post("/teams/web/tokens", json!({ "name": "wide", "actions": ["manage"] })).await.says(400, "manage");

    company.controller.delete("/users/leaver@example.com").await.empty();
    company.protect_shop().await;

    token.post("/apps/shop/push", Value::Null).await.says(200, "token pipeline of web");
    for path in ["/apps/other", "/apps/controller"] {
        token.get(path).await.not_found();
    }
    token.put("/apps/shop/access/lead@example.com", json!({ "role": "viewer" })).await.says(403, "");
    token.post("/teams/web/tokens", json!({ "name": "next" })).await.says(403, "");

    let path = format!("/tokens/{}", id_of(&created));
    company.member("developer", "web", "developer").await.delete(&path).await.not_found();
    lead.get("/tokens").await.says(200, "team web");
    lead.delete(&path).await.empty();
    token.get("/apps").await.says(401, "");
}

#[tokio::test]
async fn nobody_deletes_an_app_or_its_database_in_the_middle_of_a_rotation() {
    let company = Company::new().await;
    let admin = company.member("admin", "web", "admin").await;
    // The lease stands for another controller that is at work. It has passed the point from which other changes are allowed again.
    let rotation = format!(
        "WITH new AS (
           INSERT INTO operations (operation_id, app_id, kind, description, author, steps, data, is_irreversible, leased_until)
           VALUES (gen_random_uuid(), '{}', '{RESOURCE_ROTATION}', 'Rotate', '', '[]', '{{}}', true, now() + '1 hour') RETURNING *)
         INSERT INTO operation_locks SELECT '{RESOURCE}', operation_id FROM new",
        company.shop.id
    );
    company.execute(&rotation).await;

    for path in ["/apps/shop".to_owned(), format!("/providers/db/resources/{RESOURCE}")] {
        admin.delete(&path).await.says(409, "(Rotate) is running");
    }

    company.execute("DELETE FROM operations").await;
    admin.delete("/apps/shop").await.empty();
}
