//! The rights to the previews of a project, and their end. The scenario `changes_reach_production` builds and runs them.

use flynn_test_controller::{Caller, Company, MARKER, http_route};
use flynn_test_support::{timeout, wait};
use flynn_types::router::Route;
use serde_json::{Value, json};

use crate::projects::{apply, request};

const PREVIEWS: &str = "/apps/blog-web/previews";
const SETTINGS: &str = "/apps/blog-web/preview-settings";

/// Returns the admin of the project `blog`, which follows a branch and has previews.
async fn blog_with_previews(company: &Company) -> Caller<'_> {
    let admin = company.member("admin", "web", "admin").await;
    apply(&admin, request("apps.web.public = true\napps.billing = {}")).await;

    // A controller without hosts cannot fetch images, so the test only records them.
    let goal = json!({ "description": { "apps": { "web": { "image": "web" }, "billing": { "image": "billing" } } } });
    let applied = json!({ "env": { "document": goal.to_string() } });
    company.execute(&format!("UPDATE projects SET applied = '{applied}'")).await;

    admin.put(SETTINGS, json!({})).await.says(400, "flynn project follow");
    admin.put("/projects/blog/branch", json!({ "url": "git@example.com:web/blog.git" })).await.says(200, "main");
    admin.put(SETTINGS, json!({})).await.empty();
    admin
}

async fn create_preview(company: &Company, expected: &str) {
    company.controller.post(PREVIEWS, &json!({ "branch": "cart" })).await.says(200, "cart");
    company.controller.wait_for_text(PREVIEWS, expected).await;
}

#[tokio::test]
async fn the_admin_of_one_app_cannot_take_the_projects_secrets_into_a_preview() {
    let company = Company::new().await;
    let admin = blog_with_previews(&company).await;
    let guest = company.member("guest", "rival", "viewer").await;
    admin.put("/apps/blog-web/access/guest@example.com", json!({ "role": "admin" })).await.empty();
    let settings = json!({ "inherit": ["KEY"] });

    guest
        .post("/apps/blog-web", json!({ "meta": { "preview.settings": settings.to_string() } }))
        .await
        .says(403, "all apps");
    guest.put(SETTINGS, settings).await.says(403, "all of its apps");
    guest.post(PREVIEWS, json!({ "branch": "cart" })).await.says(403, "all of its apps");
    guest.put("/apps/blog-web/preview-token", json!({ "token": "x" })).await.says(403, "all of its apps");

    admin.put("/apps/blog-web/preview-token", json!({ "token": MARKER })).await.empty();
    assert!(!admin.get("/projects/blog").await.text().contains(MARKER));
    admin.put("/apps/blog-billing/preview-settings", json!({})).await.says(400, "blog-web has the previews");
    let second = request("apps.web.image = 'web'\napps.billing = { image = 'billing', previews = {} }");
    admin.post("/projects", second).await.says(400, "blog-web preview off");
}

#[tokio::test]
async fn one_protected_app_makes_the_previews_of_its_project_wait_for_an_admin() {
    let company = Company::new().await;
    let admin = blog_with_previews(&company).await;
    let developer = company.member("developer", "web", "developer").await;
    developer.put(SETTINGS, json!({ "inherit": ["KEY"] })).await.empty();

    admin.post("/apps/blog-billing/access", json!({ "is_protected": true })).await.empty();

    create_preview(&company, r#""detail":"the app is protected, so an admin has to confirm"#).await;
    admin.put(SETTINGS, json!({ "inherit": ["KEY"] })).await.empty();
    company.controller.wait_for_text(PREVIEWS, "blog-cart-web").await;
}

#[tokio::test]
async fn a_real_app_can_join_a_preview_only_after_somebody_has_kept_that_preview() {
    let company = Company::new().await;
    let admin = blog_with_previews(&company).await;
    create_preview(&company, "only a cluster can fetch").await;
    let mut joining = request("apps.shop.app = 'shop'");
    joining["project"] = "blog-cart".into();
    joining["approve"] = json!(["app/shop"]);

    admin.get("/projects/blog-cart").await.says(200, r#""is_preview":true,"preview_parent":"blog-web""#);
    admin.post("/projects", joining.clone()).await.says(409, "is a preview");
    admin.delete("/projects/blog-cart?keep_apps=true").await.says(409, "preview delete cart");

    admin.post("/apps/blog-cart-web/access", json!({ "is_protected": true })).await.empty();
    admin.put(SETTINGS, json!({})).await.empty();
    company.controller.wait_for_text(PREVIEWS, r#""previews":[]"#).await;
    assert_eq!(admin.get("/apps/blog-cart-web").await.json::<Value>()["meta"].get("preview.parent"), None);
    admin.post("/project-plans", joining).await.says(200, r#""refusals":[]"#);

    // The branch's next preview finds its name taken.
    create_preview(&company, "only a cluster can fetch").await;
    assert_eq!(admin.get("/projects").await.json::<Vec<Value>>().len(), 3);
}

#[tokio::test]
async fn the_preview_of_a_project_for_the_office_is_open_only_to_the_office() {
    let company = Company::new().await;
    let admin = blog_with_previews(&company).await;
    let routes: Vec<Route> = admin.get("/apps/blog-web/routes").await.json();
    let path = format!("/apps/blog-web/route-policies/{}", routes[0].id);
    admin.put(&path, json!({ "allowed_networks": ["192.0.2.0/24"] })).await;

    create_preview(&company, "http://blog-cart-web.example.com/").await;

    admin.get("/apps/blog-cart-web/route-policies").await.says(200, "192.0.2.0/24");
}

#[tokio::test]
async fn a_closed_preview_loses_its_paths_first_so_that_its_domain_can_be_deleted() {
    let company = Company::new().await;
    let admin = blog_with_previews(&company).await;
    create_preview(&company, "only a cluster can fetch").await;
    let routes = "/apps/blog-cart-web/routes";
    admin.post(routes, http_route("blog-cart-web.example.com", "/api/", "blog-cart-web-web")).await.says(200, "/api/");

    admin.delete(&format!("{PREVIEWS}/cart")).await.empty();

    wait::until("the path is gone", timeout::seconds(30), async || !admin.get(routes).await.text().contains("/api/"))
        .await;
}

#[tokio::test]
async fn the_link_of_a_private_main_app_leads_to_the_public_app_in_front_of_it() {
    let company = Company::new().await;
    let admin = blog_with_previews(&company).await;
    admin.delete(SETTINGS).await.empty();
    admin.put("/apps/blog-billing/preview-settings", json!({})).await.empty();

    admin.post("/apps/blog-billing/previews", json!({ "branch": "cart" })).await.says(200, "cart");

    company.controller.wait_for_text("/apps/blog-billing/previews", "http://blog-cart-web.example.com/").await;
    assert_eq!(admin.get("/apps/blog-cart-billing/routes").await.json::<Value>(), json!([]));
}
