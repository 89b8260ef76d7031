//! Sends invalid values in every field of every endpoint, generated from the API description. Each must be refused with
//! the field's name, and must not cause a server error.

use std::collections::BTreeMap;

use axum::http::Method;
use flynn_test_controller::{Controller, KEY, Response, authorization, manifest, provider};
use flynn_types::controller::{Deployment, Volume};
use serde_json::{Map, Value, json};

/// The expected response to a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expectation {
    /// A client error that names the field.
    Refused,
    /// Anything but a server error.
    NoServerError,
}

/// Returns a schema with references replaced by their targets, enums by strings, and without the null of optional values.
fn resolve(schema: &Value, document: &Value) -> Value {
    if let Some(reference) = schema["$ref"].as_str() {
        return resolve(document.pointer(&reference[1..]).expect("a valid reference"), document);
    }
    if let Some(inner) = schema.pointer("/anyOf/0") {
        return resolve(inner, document);
    }
    if schema.get("enum").or(schema.get("oneOf")).is_some() {
        return json!({ "type": "string", "maxLength": 1 << 20 });
    }
    let Value::Object(fields) = schema else { return schema.clone() };
    let resolved = fields.iter().map(|(key, value)| match value {
        Value::Array(types) if key == "type" => (key, types[0].clone()),
        _ => (key, resolve(value, document)),
    });
    resolved.collect()
}

/// Values for a field of this description.
fn values(schema: &Value) -> Vec<(Value, Expectation)> {
    use Expectation::{NoServerError, Refused};
    let deep = (0..100).fold(json!(1), |inner, _| json!([inner]));
    let mut values = vec![(Value::Null, NoServerError)];
    let mut wrong = |list: &[Value]| values.extend(list.iter().map(|value| (value.clone(), Refused)));
    match schema["type"].as_str() {
        Some("string") if schema["format"] == "date-time" => {
            wrong(&[json!("yesterday"), json!(""), json!(5), json!({}), json!([]), deep]);
        }
        Some("string") => {
            let max_len = usize::try_from(schema["maxLength"].as_u64().expect("a limit")).expect("small");
            wrong(&[json!(5), json!(1.5), json!(true), json!([]), json!({}), json!(["a"]), deep]);
            wrong(&[json!("a\0b"), json!("x".repeat(max_len + 1))]);
            let odd = ["", "ünï 😀 \u{202e}\u{feff}", "'; DROP TABLE apps; --", "../../etc/passwd"];
            values.extend(odd.map(|text| (json!(text), NoServerError)));
            values.push((json!("😀".repeat(max_len.min(2000) / 4)), NoServerError));
        }
        Some("integer") => {
            wrong(&[json!("5"), json!(1.5), json!(true), json!([]), json!({}), json!(1e300), json!(u64::MAX), deep]);
            for (limit, beyond) in [("minimum", -1), ("maximum", 1)] {
                let limit = schema[limit].as_i64().expect("a limit");
                values.push((json!(limit), NoServerError));
                if let Some(beyond) = limit.checked_add(beyond) {
                    values.push((json!(beyond), Refused));
                }
            }
            values.extend([json!(-1), json!(0)].map(|value| (value, NoServerError)));
        }
        Some("boolean") => wrong(&[json!("true"), json!(1), json!([]), json!({}), deep]),
        Some("array") => wrong(&[json!("a"), json!(5), json!({}), json!(true)]),
        Some("object") => wrong(&[json!("a"), json!(5), json!([]), json!(true)]),
        // Any JSON is accepted if the database can store it.
        None => values.extend([(deep, Refused), (json!({ "a": "\0" }), Refused), (json!({ "\0": 1 }), Refused)]),
        Some(other) => panic!("an unknown type: {other}"),
    }
    values
}

/// All values in place of a field, each with the path that names it.
fn variants(schema: &Value, path: &str) -> Vec<(Value, Expectation, String)> {
    let mut all: Vec<_> =
        values(schema).into_iter().map(|(value, expectation)| (value, expectation, path.to_owned())).collect();
    let mut nest = |inner: &Value, name: &str, wrap: &dyn Fn(Value) -> Value| {
        let inner = variants(inner, &format!("{path}.{name}"));
        all.extend(inner.into_iter().map(|(value, expectation, path)| (wrap(value), expectation, path)));
    };
    if let Some(items) = schema.get("items") {
        nest(items, "0", &|value| json!([value]));
    }
    if let Some(values) = schema.get("additionalProperties") {
        nest(values, "web", &|value| json!({ "web": value }));
    }
    for (name, field) in schema["properties"].as_object().unwrap_or(&Map::new()) {
        nest(field, name, &|value| json!({ name: value }));
    }
    if schema.get("additionalProperties").is_some() {
        all.push((json!({ "a\0b": {} }), Expectation::Refused, path.to_owned()));
    }
    all
}

/// Returns a path and a valid body for each endpoint that takes a body.
async fn endpoints(controller: &Controller, provider: &str) -> BTreeMap<(String, String), (String, Value)> {
    let app = controller.app("shop").await;
    let release = controller.release(&app, &["web"]).await;
    controller.post("/apps/shop/deploy", &json!({ "id": release.id })).await.json::<Deployment>();
    let app = app.id;
    let release = release.id;
    controller.post("/providers", &json!({ "name": "made", "url": provider })).await.json::<Value>();
    let enable = json!({ "enabled": true, "contact_email": "a@example.com", "terms_of_service_agreed": true });
    controller.put("/acme/config", &enable).await.json::<Value>();
    let route = json!({ "type": "http", "domain": "a.example.com", "service": "shop-web" });
    let id = controller.post("/apps/shop/routes", &route).await.json::<Value>()["id"].as_str().unwrap().to_owned();
    let managed = json!({ "type": "http", "domain": "m.example.com", "service": "m", "managed_certificate_domain": "m.example.com" });
    controller.post("/apps/shop/routes", &managed).await.json::<Value>();
    let certificate =
        controller.get("/managed-certificates").await.json::<Value>()[0]["id"].as_str().unwrap().to_owned();
    let fresh = || uuid::Uuid::new_v4().to_string();
    let lease = json!({ "holder": fresh() });
    let term = controller.put("/acme/lease", &lease).await.json::<Value>()["term"].clone();
    let volume: Volume = Volume { id: fresh(), host_id: "h1".into(), ..Volume::default() };
    let process = json!({ "args": ["a"] });
    let list = [
        ("post", "/apps/{app}/builds", "/apps/shop/builds".into(), json!({ "kind": "example", "location": "static" })),
        ("post", "/builds/{id}/progress", format!("/builds/{}/progress", fresh()), json!({})),
        ("put", "/apps/{app}/repository", "/apps/shop/repository".into(), json!({ "url": "https://example.com/a" })),
        ("post", "/apps/{app}/resources/{id}/move", format!("/apps/shop/resources/{release}/move"), json!({})),
        ("post", "/apps/{app}/resources/{id}/restore", format!("/apps/shop/resources/{release}/restore"), json!({})),
        ("put", "/apps/{app}/sleep", "/apps/shop/sleep".into(), json!({ "after": "1h" })),
        ("put", "/apps/{app}/autoscale/{process}", "/apps/shop/autoscale/web".into(), json!({ "max": 2, "queue": 9 })),
        (
            "put",
            "/apps/{app}/autoscale/{process}/queue",
            "/apps/shop/autoscale/web/queue".into(),
            json!({ "length": 1 }),
        ),
        ("post", "/apps/{app}/promotion", "/apps/shop/promotion".into(), json!({ "from": "shop" })),
        ("put", "/apps/{app}/preview-settings", "/apps/shop/preview-settings".into(), json!({})),
        ("put", "/apps/{app}/preview-token", "/apps/shop/preview-token".into(), json!({})),
        ("post", "/apps/{app}/previews", "/apps/shop/previews".into(), json!({ "branch": "a" })),
        (
            "put",
            "/apps/{app}/previews/{preview}/approval",
            "/apps/shop/previews/a/approval".into(),
            json!({ "commit": "a" }),
        ),
        ("post", "/env-files", "/env-files".into(), json!({})),
        (
            "post",
            "/notification-channels",
            "/notification-channels".into(),
            json!({ "kind": "slack", "target": "https://example.com" }),
        ),
        ("post", "/project-plans", "/project-plans".into(), json!({ "project": "blog" })),
        ("post", "/projects", "/projects".into(), json!({ "project": "blog" })),
        ("put", "/projects/{project}/branch", "/projects/blog/branch".into(), json!({})),
        ("put", "/project-builds/{id}", format!("/project-builds/{}", fresh()), json!({})),
        ("put", "/catalogues/{name}", "/catalogues/own".into(), json!({})),
        ("put", "/dns-zones/{zone}", "/dns-zones/example.com".into(), json!({})),
        ("put", "/cluster/certificates", "/cluster/certificates".into(), json!({})),
        ("post", "/cluster/update", "/cluster/update".into(), json!({})),
        ("post", "/cluster/patch", "/cluster/patch".into(), json!({})),
        ("post", "/hosts/{host}/removal", "/hosts/h1/removal".into(), json!({})),
        ("post", "/log-replays", "/log-replays".into(), json!({})),
        ("put", "/backup-settings", "/backup-settings".into(), json!({})),
        ("put", "/notification-settings", "/notification-settings".into(), json!({})),
        ("put", "/teams/{team}/quota", "/teams/default/quota".into(), json!({})),
        (
            "put",
            "/teams/{team}/members/{email}",
            "/teams/default/members/a@example.com".into(),
            json!({ "role": "admin" }),
        ),
        ("post", "/apps/{app}/access", "/apps/shop/access".into(), json!({})),
        ("put", "/apps/{app}/access/{email}", "/apps/shop/access/a@example.com".into(), json!({ "role": "admin" })),
        ("post", "/invitations", "/invitations".into(), json!({ "email": "a@example.com" })),
        ("post", "/tokens", "/tokens".into(), json!({ "name": "ci" })),
        ("post", "/teams/{team}/tokens", "/teams/default/tokens".into(), json!({ "name": "ci" })),
        ("put", "/teams/{team}/limits/{limit}", "/teams/default/limits/builds".into(), json!({ "limit": 8 })),
        (
            "post",
            "/apps/{app}/host-keys",
            "/apps/shop/host-keys".into(),
            json!({ "host": "example.com", "algorithm": "ssh-ed25519", "public": "AAAA" }),
        ),
        ("post", "/access-records/{table}", "/access-records/teams".into(), json!({ "rows": [] })),
        ("post", "/apps", "/apps".to_owned(), json!({})),
        ("post", "/apps/{app}", "/apps/shop".into(), json!({})),
        ("post", "/apps/{app}/meta", "/apps/shop/meta".into(), json!({})),
        (
            "post",
            "/artifacts",
            "/artifacts".into(),
            json!({ "type": "flynn", "uri": "http://example.com/a", "manifest": manifest() }),
        ),
        ("post", "/releases", "/releases".into(), json!({ "app_id": app, "processes": { "web": process } })),
        ("put", "/apps/{app}/release", "/apps/shop/release".into(), json!({ "id": release })),
        ("post", "/apps/{app}/deploy", "/apps/shop/deploy".into(), json!({ "id": release })),
        ("put", "/apps/{app}/formations/{release}", format!("/apps/shop/formations/{release}"), json!({})),
        (
            "put",
            "/apps/{app}/scale/{release}",
            format!("/apps/shop/scale/{release}"),
            json!({ "state": "pending", "new_processes": { "web": 1 } }),
        ),
        ("post", "/apps/{app}/jobs", "/apps/shop/jobs".into(), json!({ "release": release })),
        (
            "put",
            "/apps/{app}/jobs/{job}",
            "/apps/shop/jobs/x".into(),
            json!({ "uuid": fresh(), "app": app, "release": release, "state": "up" }),
        ),
        ("post", "/providers", "/providers".into(), json!({ "name": "other", "url": "http://127.0.0.1:9/other" })),
        ("post", "/providers/{provider}/resources", "/providers/made/resources".into(), json!({})),
        (
            "put",
            "/providers/{provider}/resources/{id}",
            format!("/providers/made/resources/{}", fresh()),
            json!({ "external_id": "e" }),
        ),
        (
            "put",
            "/providers/{provider}/resources/{id}/limits",
            format!("/providers/made/resources/{}/limits", fresh()),
            json!({}),
        ),
        (
            "post",
            "/apps/{app}/routes",
            "/apps/shop/routes".into(),
            json!({ "type": "http", "domain": "b.example.com", "service": "b" }),
        ),
        ("put", "/apps/{app}/routes/{kind}/{id}", format!("/apps/shop/routes/http/{id}"), route),
        ("put", "/apps/{app}/history", "/apps/other/history".into(), json!({})),
        (
            "put",
            "/apps/{app}/name",
            format!("/apps/{}/name", controller.app("other").await.id),
            json!({ "name": "other" }),
        ),
        ("post", "/apps/{app}/route-policies", "/apps/shop/route-policies".into(), json!({})),
        ("put", "/apps/{app}/route-policies/{id}", format!("/apps/shop/route-policies/{id}"), json!({})),
        (
            "post",
            "/apps/{app}/schedules",
            "/apps/shop/schedules".into(),
            json!({ "expression": "@daily", "args": ["a"] }),
        ),
        (
            "put",
            "/apps/{app}/volume-mounts",
            "/apps/shop/volume-mounts".into(),
            json!({ "job_type": "web", "path": "/data" }),
        ),
        ("post", "/apps/{app}/downloads", "/apps/shop/downloads".into(), json!({ "parts": ["python"] })),
        ("post", "/apps/{app}/pending-changes", "/apps/shop/pending-changes".into(), json!({ "env": { "A": "1" } })),
        ("post", "/sinks", "/sinks".into(), json!({ "kind": "syslog", "config": {} })),
        ("put", "/volumes/{id}", format!("/volumes/{}", volume.id), serde_json::to_value(&volume).unwrap()),
        ("put", "/domain", "/domain".into(), json!({ "old_domain": "example.com", "domain": "example.net" })),
        (
            "put",
            "/managed-certificates/{id}",
            format!("/managed-certificates/{certificate}"),
            json!({ "status": "failed" }),
        ),
        ("put", "/acme/config", "/acme/config".into(), enable),
        ("put", "/acme/lease", "/acme/lease".into(), lease),
        ("put", "/acme/account", format!("/acme/account?term={term}"), json!({ "key": "k" })),
        (
            "put",
            "/acme/records/{domain}",
            format!("/acme/records/m.example.com?term={term}"),
            json!({ "certificate": { "status": "failed" } }),
        ),
    ];
    list.into_iter().map(|(method, path, url, body)| ((method.into(), path.to_owned()), (url, body))).collect()
}

/// Describes the problem if a response is not as expected.
fn fault(response: &Response, expectation: Expectation, path: &str, request: &str) -> Option<String> {
    let text = response.text();
    let status = response.status.as_u16();
    // There is no host to run it on.
    let no_host = status == 503 && request.starts_with("post /apps/{app}/jobs ");
    if status >= 500 && !no_host {
        return Some(format!("{request}: {status} {text}"));
    }
    let field = path.trim_start_matches('.');
    let refused = (400..500).contains(&status) && text.contains(field);
    (expectation == Expectation::Refused && !refused)
        .then(|| format!("{request}: {field} is not refused by name: {status} {text:.200}"))
}

#[tokio::test]
async fn bad_values_in_any_field_are_refused_by_name() {
    let (provider, _providing) = provider().await;
    let controller = Controller::start_with(|config| config.default_route_domain = "example.com".into()).await;
    let endpoints = endpoints(&controller, &provider).await;
    let description: Value = controller.get("/openapi.json").await.json();
    let mut endpoint_count = 0;
    let mut sent = 0;
    let mut faults = Vec::new();
    for (path, operations) in description["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let Some(body) = operation.get("requestBody") else {
                assert!(
                    !["post", "put"].contains(&method.as_str()) || BODILESS.contains(&path.as_str()),
                    "{method} {path}"
                );
                continue;
            };
            endpoint_count += 1;
            let (url, valid) = &endpoints[&(method.clone(), path.clone())];
            let verb: Method = method.to_uppercase().parse().unwrap();
            let schema = resolve(&body["content"]["application/json"]["schema"], &description);
            let fields = schema["properties"].as_object().unwrap();
            for (field, schema) in fields {
                // The type in the path overrides the one in the body.
                if method == "put" && path.contains("/routes/") && field == "type" {
                    continue;
                }
                for (value, expectation, at) in variants(schema, &format!(".{field}")) {
                    let mut body = valid.clone();
                    body[field] = value;
                    let response = controller.send(verb.clone(), url, &body).await;
                    if let Some(fault) = fault(&response, expectation, &at, &format!("{method} {path} at {at}")) {
                        faults.push(format!("{fault}; the body was {:.300}", body.to_string()));
                    }
                    sent += 1;
                }
                let mut body = valid.clone();
                body.as_object_mut().unwrap().remove(field);
                let response = controller.send(verb.clone(), url, &body).await;
                faults.extend(fault(
                    &response,
                    Expectation::NoServerError,
                    "",
                    &format!("{method} {path} without {field}"),
                ));
            }
            let authorization = authorization(KEY);
            let headers = [("authorization", &*authorization), ("content-type", "application/json")];
            let nested = "[".repeat(100_000);
            for text in ["", "[]", "5", "\"x\"", "{", "{\"a\":", "\u{0}", "{}{", "NaN", &nested] {
                let response = controller.raw(verb.clone(), url, &headers, text).await;
                faults.extend(fault(&response, Expectation::NoServerError, "", &format!("{method} {path} {text:.20}")));
            }
        }
    }
    assert!(faults.is_empty(), "{} of {sent}:\n{}", faults.len(), faults.join("\n"));
    assert_eq!(endpoint_count, endpoints.len(), "an endpoint is described without what it takes");
    assert!(sent > 2000, "only {sent} bodies were sent");
    controller.get("/.well-known/status").await.json::<Value>();
}

/// Endpoints that take no body.
const BODILESS: [&str; 43] = [
    "/apps/{app}/preview-seed",
    "/acme/records/{domain}/dns",
    "/backup-keys",
    "/cluster/join-command",
    "/cluster/scale-out",
    "/hosts/{host}/drain",
    "/apps/{app}/resources/{id}/read-only",
    "/apps/{app}/resources/{id}/rotate",
    "/teams/{team}/domains/{domain}",
    "/teams/{team}/login-rule/{rule}",
    "/instances/{name}/give-up",
    "/volumes/{id}/decommission",
    "/backups",
    "/deleted/{id}",
    "/saved-volumes/copy",
    "/apps/{app}/backups/{backup}/volumes/{id}/copy",
    "/resources/{id}/dump",
    "/builds/claim",
    "/domain-migrations/{id}/steps",
    "/worker-login",
    "/notification-channels/{id}/test",
    "/webhooks/git/{id}",
    "/webhooks/projects/{id}",
    "/project-fetches",
    "/project-uploads/{id}/{position}",
    "/teams/{team}",
    "/users/{email}/admin",
    "/apps/{app}/jobs/{job}/exec",
    "/apps/{app}/jobs/{job}/restart",
    "/apps/{app}/releases/{id}/failure",
    "/apps/{app}/schedules/{number}/runs",
    "/apps/{app}/snapshots/{id}/copy",
    "/apps/{app}/volumes/{id}/number/{number}",
    "/apps/{app}/volumes/{id}/snapshots",
    "/network/allowed-networks/{network}",
    "/network/isolation",
    "/network/links/{app}/{target}",
    "/network/public-services/{service}",
    "/apps/{app}/gc",
    "/apps/{app}/jobs/{job}/attach",
    "/apps/{app}/push",
    "/apps/{app}/volumes/{id}/decommission",
    "/providers/{provider}/resources/{id}/apps/{app}",
];

#[tokio::test]
async fn odd_paths_and_queries_cause_no_server_error() {
    let controller = Controller::start().await;
    let app = controller.app("shop").await;
    let description: Value = controller.get("/openapi.json").await.json();
    let long = "x".repeat(6000);
    let odd =
        ["%00", "%ff", "%F0%9F%98%80", "..", "%2e%2e%2f", "'", "shop", &app.id, &long, "-1", "9223372036854775808"];
    for (path, operations) in description["paths"].as_object().unwrap() {
        for method in operations.as_object().unwrap().keys() {
            for value in odd {
                let url = path.split('/').map(|part| if part.starts_with('{') { value } else { part });
                let url = url.collect::<Vec<_>>().join("/");
                let body = if ["get", "delete"].contains(&method.as_str()) { Value::Null } else { json!({}) };
                let (method, headers): (Method, _) = (method.to_uppercase().parse().unwrap(), authorization(KEY));
                let headers = [
                    ("authorization", &*headers),
                    ("content-type", "application/json"),
                    ("accept", "application/json"),
                ];
                let response = controller.raw(method.clone(), &url, &headers, &body.to_string()).await;
                let status = response.status.as_u16();
                // Without discovery there are no hosts, no logs, no backups and no network policy.
                let lacks_others = ["/hosts", "stats", "/log", "/backup", "/network", "/metrics", "/report"]
                    .iter()
                    .any(|part| path.contains(part));
                assert!(status < 500 || lacks_others, "{method} {url:.100}: {status} {}", response.text());
            }
        }
    }
    for query in [
        "count=x",
        "count=-1",
        "count=99999999999999999999",
        "before_id=%00",
        "since_id=-9",
        "app_id=%00",
        "object_types=%00,x",
        "object_id=%00",
        "object_types=",
        "count=0&past=maybe",
    ] {
        for path in ["/events", "/volumes", "/sinks", "/formations", "/managed-certificates"] {
            let response = controller.get(&format!("{path}?{query}&since=%00")).await;
            assert!(response.status.as_u16() < 500, "{path}?{query}: {} {}", response.status, response.text());
        }
    }
    controller.get("/.well-known/status").await.json::<Value>();
}
