//! Requests as Go Flynn's client sends them.

use axum::http::Method;
use flynn_test_controller::{Controller, KEY, Response, authorization, data};
use flynn_types::controller::{App, Formation, Release};
use serde_json::{Value, json};

async fn get(controller: &Controller, path: &str) -> Response {
    let authorization = authorization(KEY);
    let headers = [("authorization", authorization.as_str()), ("user-agent", "Go-http-client/1.1")];
    controller.raw(Method::GET, path, &headers, "").await
}

async fn set_release(controller: &Controller, release: &Value) -> Release {
    let release: Release = controller.post("/releases", release).await.json();
    controller.put(&format!("/apps/{}/release", release.app_id), &json!({ "id": release.id })).await.json()
}

async fn system_app(controller: &Controller, name: &str, env: &Value) -> Release {
    let app = json!({ "name": name, "meta": { "flynn-system-app": "true" } });
    let app: App = controller.post("/apps", &app).await.json();
    set_release(controller, &json!({ "app_id": app.id, "env": env })).await
}

#[tokio::test]
async fn a_backup_finds_discoverd_and_flannel() {
    let controller = Controller::start().await;

    for name in ["discoverd", "flannel"] {
        let app: App = get(&controller, &format!("/apps/{name}")).await.json();
        let release: Release = get(&controller, &format!("/apps/{}/release", app.id)).await.json();
        let path = format!("/apps/{}/formations/{}", app.id, release.id);
        assert!(get(&controller, &path).await.json::<Formation>().processes.is_empty());
    }

    assert!(get(&controller, "/apps").await.json::<Vec<App>>().is_empty());
    get(&controller, "/apps/mariadb").await.not_found();
    controller.get("/apps/flannel").await.not_found();
}

#[tokio::test]
async fn an_exported_slug_is_imported_on_its_own_stack() {
    let controller = Controller::start().await;
    let older = controller.artifact("http://blobstore.discoverd/24.json").await.id;
    let newer = controller.artifact("http://blobstore.discoverd/13.json").await.id;
    let images = json!({ "SLUGRUNNER_24_IMAGE_ID": older, "SLUGRUNNER_13_IMAGE_ID": newer });
    system_app(&controller, "gitreceive", &images).await;
    let receiver: Release = get(&controller, "/apps/gitreceive/release").await.json();
    let app = controller.app("shop").await;

    for (stack, image) in [("debian-13", &newer), ("heroku-24", &older), ("heroku-18", &older), ("cedar-14", &older)] {
        let meta = json!({ "git": "true", "slugrunner.stack": stack });
        let pushed = set_release(&controller, &json!({ "app_id": app.id, "artifacts": [image], "meta": meta })).await;

        let exported: Release = get(&controller, "/apps/shop/release").await.json();
        let runner = match exported.meta["slugrunner.stack"].as_str() {
            "heroku-18" => &receiver.env["SLUGRUNNER_18_IMAGE_ID"],
            "cedar-14" => &receiver.env["SLUGRUNNER_14_IMAGE_ID"],
            other => panic!("the client refuses the stack {other}"),
        };
        let copy = json!({ "app_id": app.id, "artifacts": [runner], "meta": exported.meta });
        let imported = set_release(&controller, &copy).await;

        assert_eq!((imported.artifact_ids, imported.meta), (pushed.artifact_ids, pushed.meta));
    }

    // Stored copies of the added variables would keep naming the old image after an update.
    let changed = set_release(&controller, &json!({ "app_id": receiver.app_id, "env": receiver.env })).await;
    assert_eq!(json!(changed.env), images);
}

#[tokio::test]
async fn a_route_may_use_a_port_that_only_the_router_names() {
    let controller = Controller::start().await;
    system_app(&controller, "router", &json!({ "ADDITIONAL_HTTP_PORTS": "81,8080" })).await;
    controller.app("shop").await;

    let route = json!({ "type": "http", "service": "shop-web", "domain": "shop.test", "port": 8080 });
    assert_eq!(controller.post("/apps/shop/routes", &route).await.json::<Value>()["port"], 8080);
}

#[tokio::test]
async fn a_short_one_off_job_has_an_up_event() {
    let controller = Controller::start().await;
    let app = controller.app("shop").await;
    let release = controller.release(&app, &[]).await;
    let uuid = "11111111-0d4b-4b7c-8d0f-3c1b7e0a1d11";
    let mut job = json!({ "uuid": uuid, "app": app.id, "release": release.id, "state": "starting" });
    controller.put("/apps/shop/jobs/x", &job).await.json::<Value>();

    job["state"] = json!("down");
    job["exit_status"] = json!(0);
    controller.put("/apps/shop/jobs/x", &job).await.json::<Value>();

    let states: Vec<_> = controller.events("job").await.iter().map(|event| data(event)["state"].clone()).collect();
    assert_eq!(states, ["starting", "up", "down"]);
}
