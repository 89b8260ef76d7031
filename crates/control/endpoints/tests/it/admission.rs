use axum::http::{Method, StatusCode, header};
use flynn_controller::TokenKey;
use flynn_test_controller::{Controller, KEY, authorization};
use flynn_test_support::tokens::Authority;
use flynn_types::controller::App;
use serde_json::{Value, json};

#[tokio::test]
async fn credentials_come_before_everything_else() {
    let controller = Controller::start_with(|config| config.ca_cert = "PEM".into()).await;
    let right = authorization(KEY);
    let wrong = authorization("wrong");
    let get = async |path: &str, headers: &[(&str, &str)]| controller.raw(Method::GET, path, headers, "").await;
    for (path, authorization, status, body) in [
        ("/apps", None, 401, ""),
        ("/apps", Some(&wrong), 401, ""),
        ("/apps", Some(&right), 200, "[]"),
        ("/nowhere", None, 401, ""),
        ("/nowhere", Some(&right), 404, "404 page not found\n"),
        ("/.well-known/status", None, 401, ""),
        ("/ping", None, 200, ""),
        ("/ca-cert", None, 200, "PEM"),
        ("/ca-cert", Some(&wrong), 401, ""),
        ("/ca-cert", Some(&"Bearer x".to_owned()), 200, "PEM"),
    ] {
        let headers: Vec<_> = authorization.iter().map(|value| ("authorization", value.as_str())).collect();
        let response = get(path, &headers).await;
        assert_eq!((response.status.as_u16(), &*response.text()), (status, body), "{path} {authorization:?}");
        if status == 401 {
            assert!(
                !response.headers.contains_key(header::CONTENT_TYPE)
                    && !response.headers.contains_key("www-authenticate")
            );
        }
    }
    assert_eq!(controller.get("/ca-cert").await.headers[header::CONTENT_TYPE], "application/x-x509-ca-cert");
    assert_eq!(controller.raw(Method::PATCH, "/ping", &[], "").await.status, StatusCode::OK);
    let status = controller.get("/.well-known/status").await;
    assert_eq!(status.json::<Value>(), json!({ "data": { "status": "healthy", "version": "dev" } }));
    assert!(status.text().ends_with("}\n"));
}

#[tokio::test]
async fn load_balancers_ask_for_the_health_without_a_key() {
    let controller = Controller::start().await;
    for headers in [&[][..], &[("authorization", authorization("wrong"))]] {
        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let response = controller.raw(Method::GET, "/status", &headers, "").await;
        assert_eq!(
            (response.status.as_u16(), response.json::<Value>()),
            (200, json!({ "data": { "status": "healthy" } }))
        );
        assert_eq!(controller.raw(Method::HEAD, "/status", &headers, "").await.status, StatusCode::OK);
        assert_eq!(controller.raw(Method::POST, "/status", &headers, "").await.status, StatusCode::UNAUTHORIZED);
    }
}

#[tokio::test]
async fn an_app_token_cannot_gain_cluster_access() {
    let authority = Authority::default();
    let key = TokenKey::parse(&authority.public_key(), TokenKey::DEFAULT_MAX_LIFETIME).unwrap();
    let controller = Controller::start_with(|config| config.tokens = Some(key)).await;
    let app = controller.app("shop").await;
    let release = controller.release(&app, &["web"]).await;
    let bearer = format!("Bearer {}", authority.token(&[(&app.id, "app:write")]));
    let post = async |path: &str, body: Value| {
        let headers = [("authorization", &*bearer), ("content-type", "application/json")];
        controller.raw(Method::POST, &format!("/apps/{}{path}", app.id), &headers, &body.to_string()).await
    };
    let part = "changing the system app flags requires a cluster key";
    post("", json!({ "meta": { "flynn-system-app": "true" } })).await.error(403, part);
    let changed: App = post("", json!({ "meta": { "k": "v" } })).await.json();
    assert_eq!(changed.meta["k"], "v");
    let devices = "giving a job host devices requires a cluster key";
    post("/jobs", json!({ "release": release.id, "profiles": ["loop"] })).await.error(403, devices);
    let other = controller.release(&controller.app("bank").await, &["web"]).await;
    let image = controller.artifact("http://images.example.com/bank").await;
    for job in [json!({ "release": other.id }), json!({ "release": release.id, "artifacts": [image.id] })] {
        post("/jobs", job).await.error(403, "running another app's release or image requires a cluster key");
    }
    for (field, value) in [("partition", json!("system")), ("meta", json!({ "flynn-controller.type": "slugbuilder" }))]
    {
        let text = "choosing a job's process type or the system partition requires a cluster key";
        post("/jobs", json!({ "release": release.id, field: value })).await.error(403, text);
    }
    let hosts = json!({ "type": "http", "domain": "hosts.example.com", "service": "flynn-host" });
    post("/routes", hosts).await.error(400, "service flynn-host is the platform's own, and shop is not");
}

#[tokio::test]
async fn malformed_requests_are_refused_or_redirected() {
    let controller = Controller::start().await;
    let authorization = authorization(KEY);
    let post = async |kind: &str, body: &str| {
        let headers = [("authorization", &*authorization), ("content-type", kind)];
        controller.raw(Method::POST, "/apps", &headers, body).await
    };
    post("text/plain", "{}").await.error(400, "Content-Type must be application/json");
    for malformed in ["", "{", r#"{"name":5}"#, "[]"] {
        let error = post("application/json", malformed).await.error(400, "The provided JSON input is invalid");
        assert_eq!(error.code.as_str(), "syntax_error");
    }
    // Unknown fields and trailing data are ignored.
    post("application/json; charset=utf-8", r#"{"name":"one","unknown":1} more"#).await.json::<Value>();
    let moved = post_to(&controller, "/apps/?x=1").await;
    assert_eq!(
        (moved.status, moved.headers[header::LOCATION].to_str().unwrap()),
        (StatusCode::TEMPORARY_REDIRECT, "/apps?x=1")
    );
    assert_eq!(controller.get("//apps").await.status, StatusCode::MOVED_PERMANENTLY);
    assert_eq!(controller.delete("/apps").await.text(), "404 page not found\n");
}

async fn post_to(controller: &Controller, path: &str) -> flynn_test_controller::Response {
    controller.post(path, &json!({})).await
}

#[tokio::test]
async fn allowed_origins_get_cors_headers() {
    let controller =
        Controller::start_with(|config| config.cors_origins = Some(vec!["https://*.example.com".into()])).await;
    let options = async |origin| controller.raw(Method::OPTIONS, "/apps", &[("origin", origin)], "").await;
    let response = options("https://dashboard.example.com").await;
    response.empty();
    assert_eq!(response.headers["access-control-allow-origin"], "https://dashboard.example.com");
    assert_eq!(response.headers["access-control-allow-credentials"], "true");
    assert_eq!(options("https://evil.org").await.status, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn shutdown_closes_streams() {
    let controller = Controller::start().await;
    // A request that is kept busy holds its connection, over which the next one comes.
    controller.get("/apps").await;
    let mut stream = controller.stream::<Value>("/events").await;
    controller.shutdown.cancel();
    assert!(stream.outcome().await.is_none_or(|item| item.is_err()), "the stream ends");
}

#[tokio::test]
async fn the_api_describes_itself() {
    let controller = Controller::start().await;
    let description: Value = controller.get("/openapi.json").await.json();
    let paths = description["paths"].as_object().unwrap();
    assert_eq!(description["openapi"], "3.1.0");
    assert_eq!(
        paths["/apps/{app}/jobs/{job}"].as_object().unwrap().keys().collect::<Vec<_>>(),
        ["delete", "get", "put"]
    );
    let parameters = paths["/apps/{app}/jobs/{job}"]["get"]["parameters"].as_array().unwrap();
    assert_eq!((parameters.len(), &parameters[1]["name"]), (2, &json!("job")));
    assert!(paths.len() > 45, "{} paths", paths.len());
}

#[tokio::test]
async fn an_app_cannot_exceed_its_numbers_of_routes_and_jobs() {
    let controller =
        Controller::start_with(|config| (config.max_routes_per_app, config.max_jobs_per_process_type) = (1, 2)).await;
    let release = controller.release(&controller.app("shop").await, &["web"]).await;
    let route = |domain: &str| json!({ "type": "http", "domain": domain, "service": "shop-web" });
    controller.post("/apps/shop/routes", &route("a.example.com")).await.json::<Value>();
    let text = "an app may have 1 routes; the controller's MAX_ROUTES_PER_APP sets that";
    controller.post("/apps/shop/routes", &route("b.example.com")).await.error(400, text);
    let path = format!("/apps/shop/formations/{}", release.id);
    controller.put(&path, &json!({ "processes": { "web": 2 } })).await.json::<Value>();
    let text = "processes may have 2 jobs of web; the controller's MAX_JOBS_PER_PROCESS_TYPE sets that";
    controller.put(&path, &json!({ "processes": { "web": 3 } })).await.error(400, text);
}
