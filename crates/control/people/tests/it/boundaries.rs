//! A person names other people's objects in requests for their own app.

use flynn_test_controller::{
    Caller, Company, JOB, KEY, MARKER, RESOURCE, SITE, authorization, http_route, id_of, manifest,
};
use flynn_types::access::component_key;
use flynn_types::controller::{App, Release};
use flynn_types::router::Route;
use http::Method;
use serde_json::{Value, json};

/// Returns an artifact as the image receiver creates it.
pub(super) fn uploaded_image() -> Value {
    let mut manifest = manifest();
    manifest["rootfs"][0]["layers"][0]["id"] = "ab".repeat(32).into();
    let template = "http://blobstore.discoverd/tarreceive/layers/{id}.squashfs";
    json!({ "type": "flynn", "uri": "http://blobstore.discoverd/any", "manifest": manifest, "layer_url_template": template })
}

#[tokio::test]
async fn a_route_takes_no_domain_service_or_certificate_of_others() {
    let company = Company::new().await;
    let outside = company.bearer(&company.outside_issuer.token(&[(&company.other.id, "app:write")]));
    let path = format!("/apps/{}/routes", company.other.id);
    let own: Route = outside.post(&path, http_route("other.org", "/", "other-web")).await.json();

    for caller in [company.member("stranger", "rival", "admin").await, outside] {
        for domain in ["controller.example.com", "CONTROLLER.example.com.", SITE, "shop.org", "*.example.com", "*"] {
            caller.post(&path, http_route(domain, "/apps", "other-web")).await.says(403, domain);
        }

        let mut certified = http_route("other.org", "/", "other-web");
        certified["managed_certificate_domain"] = "shop.org".into();
        for (mut route, reason) in
            [(http_route("other.org", "/", "shop-web"), "service shop-web"), (certified, "certificate")]
        {
            caller.put(&format!("{path}/http/{}", own.id), route.clone()).await.says(403, reason);
            route["domain"] = "new.org".into();
            caller.post(&path, route).await.says(403, reason);
        }
    }
}

#[tokio::test]
async fn the_apps_of_a_team_share_a_domain_unless_it_is_protected() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    developer.post("/apps", json!({ "name": "blog" })).await.json::<App>();

    developer.post("/apps/blog/routes", http_route("shop.org", "/blog", "blog-web")).await.json::<Route>();

    company.protect_shop().await;
    developer
        .post("/apps/blog/routes", http_route("shop.org", "/login", "blog-web"))
        .await
        .says(403, "protected app shop");
}

#[tokio::test]
async fn a_token_of_an_outside_issuer_reads_variables_but_no_private_keys() {
    let company = Company::new().await;
    let token = company.bearer(&company.outside_issuer.token(&[(&company.shop.id, "app:write")]));
    let app = format!("/apps/{}", company.shop.id);
    let path = format!("{app}/routes/http/{}", company.route);

    token.get(&format!("{app}/release")).await.says(200, MARKER);
    let route: Value = token.get(&path).await.json();
    assert_eq!(route["certificate"]["key"], "[hidden]");
    token.put(&path, route).await.says(200, "[hidden]");
    company.controller.get(&path).await.says(200, "PRIVATE KEY");
    token.put(&format!("{app}/jobs/{JOB}"), json!({})).await.says(403, "cluster administrators");
}

#[tokio::test]
async fn another_teams_release_image_and_database_cannot_be_borrowed() {
    let company = Company::new().await;
    let stranger = company.member("stranger", "rival", "admin").await;
    let Release { id: release, artifact_id: image, .. } = &company.release;

    stranger.put(&format!("/apps/other/formations/{release}"), json!({})).await.not_found();
    stranger.post("/apps/other/deploy", json!({ "id": release })).await.says(400, "could not find");
    stranger.post("/apps/other/jobs", json!({ "release": release })).await.says(403, "another app's release");
    stranger
        .post("/releases", json!({ "app_id": company.other.id, "artifacts": [image] }))
        .await
        .says(403, "belongs to");
    stranger.put("/network/links/other/shop", Value::Null).await.not_found();

    let attach = format!("/providers/db/resources/{RESOURCE}/apps/other");
    stranger.put(&attach, Value::Null).await.not_found();
    company.controller.delete(&attach.replace("other", "shop")).await.json::<Value>();
    stranger.put(&attach, Value::Null).await.not_found();
}

#[tokio::test]
async fn nobody_takes_the_service_of_an_app_that_has_not_deployed_yet() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    let release = |service| json!({ "app_id": company.shop.id, "processes": { "web": { "ports": [{ "service": { "name": service } }] } } });

    developer.post("/releases", release("other-web")).await.says(400, "another app has a route");

    developer.post("/releases", release("later-web")).await.json::<Release>();
    let later: App = company.controller.post("/apps?team=rival", &json!({ "name": "later" })).await.json();
    assert_ne!(later.service_prefix(), "later");
}

#[tokio::test]
async fn an_admin_of_a_team_gains_nothing_of_the_platform() {
    let company = Company::new().await;
    let admin = company.member("admin", "default", "admin").await;
    let app = id_of(&admin.post("/apps", json!({ "name": "own" })).await);

    admin.get("/apps/controller/release").await.not_found();
    admin.post("/apps", json!({ "meta": { "flynn-system-app": "true" } })).await.says(403, "system app");
    admin
        .post("/invitations", json!({ "email": "b@example.com", "team": "default", "is_admin": true }))
        .await
        .says(403, "cluster");
    admin
        .post("/invitations", json!({ "email": "admin@example.com", "team": "default", "is_reset": true }))
        .await
        .says(403, "cluster");
    for (process, status) in [(json!({ "writeable_cgroups": true }), 400), (json!({ "host_network": true }), 403)] {
        admin
            .post("/releases?restored=true", json!({ "app_id": app, "processes": { "web": process } }))
            .await
            .says(status, "only");
    }
    for url in ["http://blobstore.discoverd/", "http://blobstore.discoverd/slugs/layers/../x.squashfs"] {
        admin.post("/apps/blobstore/jobs", json!({ "release": app, "args": ["curl", url] })).await.not_found();
    }

    let mut image = uploaded_image();
    admin.post("/artifacts", image.clone()).await.says(200, "/tarreceive/images/");
    image["layer_url_template"] = "http://127.0.0.1:1113/{id}".into();
    admin.post("/artifacts", image).await.says(403, "other files");
}

#[tokio::test]
async fn a_person_without_roles_has_no_rights() {
    let company = Company::new().await;
    let person = company.member("person", "", "admin").await;
    let token: Value = person.post("/tokens", json!({ "name": "without scope" })).await.json();

    for caller in [company.bearer(token["secret"].as_str().unwrap()), person] {
        assert_eq!(caller.get("/apps").await.json::<Value>(), json!([]));
        caller.get("/sinks").await.says(403, "cluster administrators");
        caller.post("/apps", json!({})).await.says(403, "role developer");
    }
}

#[tokio::test]
async fn a_component_does_only_its_own_work() {
    let company = Company::new().await;
    let component =
        |name| Caller { controller: &company.controller, authorization: authorization(&component_key(KEY, name)) };

    component("router").get("/routes").await.says(200, "PRIVATE KEY");
    component("gitreceive").get("/apps/shop/release").await.says(200, MARKER);
    assert!(!component("status").get("/routes").await.json::<Value>().to_string().contains("PRIVATE KEY"));
    component("unknown").get("/apps").await.says(401, "");
    for name in ["router", "status", "gitreceive"] {
        let caller = component(name);
        for path in ["/apps/controller/release", "/apps/controller/releases", "/releases", "/events"] {
            assert!(!caller.get(path).await.text().contains(MARKER), "{name} {path}");
        }
        for path in ["/tokens", "/invitations", "/apps/controller/jobs"] {
            caller.post(path, json!({})).await.says(403, "");
        }
        company
            .controller
            .raw(Method::GET, "/backup", &[("authorization", &caller.authorization)], "")
            .await
            .says(403, "");
    }
}
