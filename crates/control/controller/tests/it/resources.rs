use std::sync::{Arc, Mutex};

use axum::extract::{Query, State};
use axum::http::StatusCode;
use flynn_test_controller::{Company, Controller, id_of};
use flynn_types::controller::{EventType, Provider, Release, Resource};
use serde_json::{Value, json};

/// The requests that a provider received, oldest first.
type RequestLog = Arc<Mutex<Vec<String>>>;

/// Starts a provider that creates resources unless their configuration has `refuse`.
async fn provider() -> (String, RequestLog) {
    let requests = RequestLog::default();
    let provision = async |State(requests): State<RequestLog>, axum::Json(config): axum::Json<Value>| {
        let mut requests = requests.lock().unwrap();
        requests.push(format!("make {config}"));
        if config["refuse"] == true {
            return (StatusCode::CONFLICT, "no room").into_response();
        }
        axum::Json(json!({ "id": config["id"].as_str().unwrap_or("/r/1 ü"), "env": { "URL": "x" } })).into_response()
    };
    let deprovision = async |State(requests): State<RequestLog>, Query(query): Query<Value>| {
        requests.lock().unwrap().push(format!("unmake {}", query["id"].as_str().unwrap()));
    };
    use axum::response::IntoResponse as _;
    let router = axum::Router::new()
        .route("/resources", axum::routing::post(provision).delete(deprovision))
        .with_state(Arc::clone(&requests));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/resources", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    (url, requests)
}

#[tokio::test]
async fn providers_are_unique() {
    let controller = Controller::start().await;
    let post = async |provider: Value| controller.post("/providers", &provider).await;
    let created: Provider = post(json!({ "name": "pg", "url": "http://pg.discoverd/databases" })).await.json();
    for reference in ["pg", &created.id] {
        assert_eq!(controller.get(&format!("/providers/{reference}")).await.json::<Provider>(), created);
    }
    post(json!({ "name": "pg", "url": "http://other" })).await.error(409, "provider \"pg\" already exists");
    let same_url = "a provider at http://pg.discoverd/databases already exists";
    post(json!({ "name": "other", "url": "http://pg.discoverd/databases" })).await.error(409, same_url);
    post(json!({ "name": "x", "url": "x" })).await.error(400, "url Value must be a valid URI, according to RFC3986.");
    let missing = r#"Required error. The data must be an object with "name" as one of its keys"#;
    post(json!({ "name": "", "url": "http://x" })).await.error(400, missing);
    assert_eq!(controller.get("/providers").await.json::<Vec<Provider>>().len(), 1);
    controller.get("/providers/nobody").await.not_found();
}

#[tokio::test]
async fn resources_are_provisioned_shared_and_deprovisioned() {
    let controller = Controller::start().await;
    let (url, requests) = provider().await;
    let requests = || std::mem::take(&mut *requests.lock().unwrap());
    controller.post("/providers", &json!({ "name": "pg", "url": url })).await;
    let one = controller.app("one").await;
    let two = controller.app("two").await;
    let provision = async |request: Value| controller.post("/providers/pg/resources", &request).await;
    provision(json!({ "apps": ["nobody"] })).await.error(400, "apps name no app: nobody");
    assert!(requests().is_empty(), "the provider is not called");
    let refused = provision(json!({ "config": { "refuse": true } })).await.error(500, "provider pg failed: no room");
    assert_eq!(refused.detail, Some(json!({ "status": 409, "message": "no room" })));
    assert_eq!(requests(), [r#"make {"refuse":true}"#]);
    let created: Resource = provision(json!({ "apps": ["one"], "config": null })).await.json();
    assert_eq!(
        (created.external_id.as_str(), created.env["URL"].as_str(), &created.apps),
        ("/r/1 ü", "x", &vec![one.id.clone()])
    );
    assert_eq!(requests(), ["make {}"]);
    // A resource that cannot be recorded is deprovisioned.
    provision(json!({})).await.error(409, "the provider's resource \"/r/1 ü\" is recorded already");
    assert_eq!(requests(), ["make {}", "unmake /r/1 ü"]);
    let other: Resource = provision(json!({ "apps": ["one"], "config": { "id": "/r/2" } })).await.json();
    let link = format!("/providers/pg/resources/{}/apps/two", created.id);
    let attached: Resource = controller.put(&link, &Value::Null).await.json();
    assert_eq!(attached.apps.len(), 2);
    let of_app =
        async |app: &str| controller.get(&format!("/apps/{app}/resources")).await.json::<Vec<Resource>>().len();
    assert_eq!((of_app("one").await, of_app("two").await), (2, 1));
    // Only this link is removed.
    let detached: Resource =
        controller.delete(&format!("/providers/pg/resources/{}/apps/one", created.id)).await.json();
    assert_eq!((detached.apps, of_app("one").await), (vec![two.id.clone()], 1));
    controller.delete(&format!("/providers/pg/resources/{}/apps/one", created.id)).await.not_found();
    requests();
    let deleted: Resource = controller.delete(&format!("/providers/pg/resources/{}", created.id)).await.json();
    assert_eq!((deleted.id.as_str(), requests()), (created.id.as_str(), vec!["unmake /r/1 ü".to_owned()]));
    controller.get(&format!("/providers/pg/resources/{}", created.id)).await.not_found();
    assert_eq!(controller.get("/resources").await.json::<Vec<Resource>>(), [other]);
    let events = controller.events("resource,resource_deletion,resource_app_deletion").await;
    let emitted: Vec<_> = events.iter().map(|event| (event.object_type.unwrap(), event.app_id.as_str())).collect();
    let one = one.id.as_str();
    let two = two.id.as_str();
    let expected = [
        (EventType::Resource, one),
        (EventType::Resource, one),
        (EventType::Resource, two),
        (EventType::ResourceAppDeletion, one),
        (EventType::ResourceDeletion, two),
    ];
    assert_eq!(emitted, expected);
    // Recording is idempotent.
    let path = "/providers/pg/resources/11111111-0d4b-4b7c-8d0f-3c1b7e0a1d11";
    for _ in 0..2 {
        let recorded: Resource =
            controller.put(path, &json!({ "external_id": "/r/9", "env": { "A": "b" }, "apps": ["one"] })).await.json();
        assert_eq!((recorded.external_id.as_str(), recorded.apps.len()), ("/r/9", 1));
    }
}

#[tokio::test]
async fn a_person_renames_a_database_and_its_former_variables_go_away() {
    let company = Company::new().await;
    let controller = &company.controller;
    let path = "/providers/db/resources/33333333-3333-3333-3333-333333333333";
    let env = json!({ "HOST": "server", "PASSWORD": "f00d", "URL": "db://f00d@server" });
    controller.put(path, &json!({ "external_id": "2", "env": env })).await.json::<Value>();

    let attach_as = async |name: &str| {
        controller.put(&format!("{path}/apps/shop?as={name}"), &Value::Null).await.json::<Value>();
    };
    let current_release = async || controller.get("/apps/shop/release").await.json::<Release>();
    let use_release = async |id: &str| {
        controller.put("/apps/shop/release", &json!({ "id": id })).await.json::<Value>();
    };
    // Clients make a release by copying the current one, with the variables of its resources.
    let store_copy = async |mut release: Release| {
        release.id.clear();
        let id = id_of(&controller.post("/releases", &serde_json::to_value(release).unwrap()).await);
        use_release(&id).await;
        id
    };
    let names_with_password = async || {
        let mut env = current_release().await.env;
        env.retain(|_, value| value.contains("f00d"));
        env.into_keys().collect::<Vec<_>>()
    };

    attach_as("ONE").await;
    let first_release = store_copy(current_release().await).await;
    attach_as("TWO").await;
    assert_eq!(names_with_password().await, ["TWO_PASSWORD", "TWO_URL"]);

    let mut release = current_release().await;
    release.env.insert("ONE_URL".into(), "db://f00d@server".into());
    store_copy(release).await;
    attach_as("THREE").await;
    assert_eq!(names_with_password().await, ["ONE_URL", "THREE_PASSWORD", "THREE_URL"], "the person's own stays");

    use_release(&first_release).await;
    assert_eq!(names_with_password().await, ["THREE_PASSWORD", "THREE_URL"], "after a rollback");

    controller.delete(&format!("{path}/apps/shop")).await.json::<Value>();
    assert_eq!(names_with_password().await, [""; 0], "after a detachment");
}
