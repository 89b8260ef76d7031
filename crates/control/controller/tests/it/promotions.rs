//! The rights for a promotion, and the release that its target gets.

use flynn_test_controller::{Company, MARKER};
use flynn_types::controller::{App, Release};
use flynn_types::promotion::PromotionPlan;
use serde_json::json;

/// Adds the app `staging` to the team of `shop`, and returns its release.
async fn with_staging() -> (Company, Release) {
    let company = Company::new().await;
    let staging: App = company.controller.post("/apps?team=web", &json!({ "name": "staging" })).await.json();
    let release = company.controller.release(&staging, &["web", "worker"]).await;
    company.controller.post("/apps/staging/deploy", &json!({ "id": release.id })).await.says(200, "");
    company.execute("DELETE FROM builds").await;
    (company, release)
}

/// Makes a copy of `release` the current release of the app, without any jobs.
async fn set_release(company: &Company, app: &str, mut release: Release) {
    release.id.clear();
    let release: Release = company.controller.post("/releases", &json!(release)).await.json();
    company.controller.put(&format!("/apps/{app}/release"), &json!({ "id": release.id })).await.says(200, "");

    let formation = json!({ "processes": { "web": 0 } });
    company.controller.put(&format!("/apps/{app}/formations/{}", release.id), &formation).await.says(200, "");
}

#[tokio::test]
async fn a_developer_promotes_the_build_and_the_target_keeps_its_variables() {
    let (company, staged) = with_staging().await;
    let developer = company.member("developer", "web", "developer").await;
    developer.get("/apps/shop/promotion?from=staging").await.says(200, "staging has variables that shop lacks: A.");
    let outdated = json!({ "from": "staging", "release": company.release.id });
    developer.post("/apps/shop/promotion", outdated).await.says(409, "another release in the meantime");

    developer.post("/apps/shop/promotion", json!({ "from": "staging", "release": staged.id })).await.says(200, "");

    company.controller.wait_for_text("/apps/shop/release", &staged.artifact_ids[0]).await;
    let release: Release = company.controller.get("/apps/shop/release").await.json();
    assert_eq!((&*release.env["SECRET"], release.env.get("A")), (MARKER, None));
    assert_eq!(release.processes["web"].args, ["run", "web"]);
}

#[tokio::test]
async fn nothing_is_promoted_to_an_app_whose_restore_is_unfinished() {
    let (company, _) = with_staging().await;
    let mark = json!({ "meta": { "flynn-restore-unfinished": "mark" } });
    company.controller.post("/apps/shop", &mark).await.json::<App>();

    let promotion = company.controller.post("/apps/shop/promotion", &json!({ "from": "staging" })).await;

    promotion.says(409, "the restore of shop is unfinished");
}

#[tokio::test]
async fn a_promotion_of_a_dockerfile_names_the_commands_that_the_source_has_not_tested() {
    let (company, mut staged) = with_staging().await;
    let mut live = staged.clone();
    live.app_id.clone_from(&company.release.app_id);
    live.artifact_ids.clone_from(&company.release.artifact_ids);
    staged.processes.remove("worker");
    staged.processes.get_mut("web").unwrap().args.clear();
    for (app, mut release) in [("staging", staged), ("shop", live)] {
        release.meta.insert("slugrunner.stack".into(), "container".into());
        set_release(&company, app, release).await;
    }

    let plan = company.controller.get("/apps/shop/promotion?from=staging").await;

    plan.says(200, "shop keeps commands of its own, which staging does not run, for: web, worker.");
}

#[tokio::test]
async fn a_changed_command_is_promoted_without_a_new_build_and_the_plan_names_it() {
    let (company, mut staged) = with_staging().await;
    staged.meta.insert("slugrunner.stack".into(), "container".into());
    staged.processes.get_mut("web").unwrap().args.clear();
    let mut live = staged.clone();
    live.app_id.clone_from(&company.release.app_id);
    set_release(&company, "staging", staged.clone()).await;
    set_release(&company, "shop", live).await;
    let unchanged: PromotionPlan = company.controller.get("/apps/shop/promotion?from=staging").await.json();
    assert!(unchanged.is_current);

    for process in staged.processes.values_mut() {
        process.args = vec!["serve".to_owned()];
    }
    set_release(&company, "staging", staged).await;
    let plan: PromotionPlan = company.controller.get("/apps/shop/promotion?from=staging").await.json();

    assert!(!plan.is_current);
    assert_eq!(plan.warnings, ["The commands of staging replace those of shop for: web, worker."]);
}

#[tokio::test]
async fn a_service_of_a_compose_file_is_not_promoted_without_its_command() {
    let (company, mut staged) = with_staging().await;
    staged.processes.get_mut("web").unwrap().args = vec!["command-of-project".into()];
    set_release(&company, "staging", staged).await;

    company.controller.get("/apps/shop/promotion?from=staging").await.says(400, "from a Compose file");
}

#[tokio::test]
async fn a_build_enters_or_leaves_a_protected_app_only_with_its_admin_and_never_reaches_a_stranger() {
    let (company, _) = with_staging().await;
    let developer = company.member("developer", "web", "developer").await;
    let rival = company.member("rival", "rival", "admin").await;
    company.protect_shop().await;

    developer.post("/apps/shop/promotion", json!({ "from": "staging" })).await.says(403, "admin");
    developer.post("/apps/staging/promotion", json!({ "from": "shop" })).await.says(403, "admin");
    assert_eq!(rival.get("/apps/other/promotion?from=shop").await.status, 404);
    assert_eq!(rival.post("/apps/other/promotion", json!({ "from": "shop" })).await.status, 404);

    let admin = company.member("admin", "web", "admin").await;
    admin.post("/apps/shop/promotion", json!({ "from": "staging" })).await.says(200, "Promote");
}
