//! Calls every endpoint as every kind of caller. `endpoints.txt` has the expected statuses.

use std::collections::BTreeSet;

use flynn_test_controller::{Caller, Company, JOB, MARKER, RESOURCE};
use http::{Method, StatusCode};
use serde_json::{Value, json};

const TABLE: &str = include_str!("endpoints.txt");
const UNKNOWN: &str = "99999999-9999-9999-9999-999999999999";

/// Returns the method and path of each endpoint that the controller serves.
async fn endpoints(company: &Company) -> Vec<(Method, String)> {
    let description: Value = company.controller.get("/openapi.json").await.json();
    let mut endpoints = Vec::new();
    for (path, operations) in description["paths"].as_object().unwrap() {
        for method in operations.as_object().unwrap().keys() {
            endpoints.push((method.to_uppercase().parse().unwrap(), path.clone()));
        }
    }
    // The other requests need the objects, and the callers' logins.
    endpoints.sort_by_key(|(method, path)| {
        (method != Method::GET, method == Method::DELETE, path == "/logins", path == "/apps/{app}")
    });
    endpoints
}

/// Fills in the objects of the app `shop`.
fn url(company: &Company, pattern: &str) -> String {
    let ids = [
        ("/releases/", company.release.id.as_str()),
        ("/artifacts/", &company.release.artifact_id),
        ("/deployments/", &company.deployment),
        ("/resources/", RESOURCE),
        ("/route", &company.route),
        ("/events/", "1"),
    ];
    let id = ids.into_iter().find(|(part, _)| pattern.contains(part)).map_or(UNKNOWN, |(_, id)| id);
    let segments = pattern.split('/').map(|segment| match segment {
        "{id}" => id,
        "{app}" | "{target}" => "shop",
        "{release}" => &company.release.id,
        "{job}" => JOB,
        "{team}" => "web",
        "{name}" => "SECRET",
        "{provider}" => "db",
        "{kind}" => "http",
        "{action}" => "reveal",
        "{rule}" => "any",
        "{email}" => "colleague@example.com",
        _ if segment.starts_with('{') => "1",
        _ => segment,
    });
    segments.collect::<Vec<_>>().join("/")
}

/// An endpoint that finds its app or team in the body gets one that names them. Most others refuse an empty one with 400.
fn body(company: &Company, method: &Method, pattern: &str) -> Value {
    match pattern {
        _ if method == Method::GET || method == Method::DELETE => Value::Null,
        "/releases" => json!({ "app_id": company.shop.id }),
        "/providers/{provider}/resources" => json!({ "apps": ["shop"] }),
        "/tokens" => json!({ "name": "new", "apps": ["shop"], "actions": ["deploy"] }),
        "/invitations" => json!({ "email": "new@example.com", "team": "web" }),
        "/apps/{app}/builds" => json!({ "kind": "example", "location": "static" }),
        "/apps/{app}/repository" => json!({ "url": "https://example.com/shop.git" }),
        "/notification-channels" => json!({ "kind": "slack", "target": "https://example.com", "team": "web" }),
        "/artifacts" => super::boundaries::uploaded_image(),
        _ if pattern.ends_with("{email}") => json!({ "role": "viewer" }),
        _ => json!({}),
    }
}

/// Returns the status, with a `!` if the audit log has recorded a refusal. That tells a concealed object from a missing one.
async fn outcome(company: &Company, caller: &Caller<'_>, method: &Method, pattern: &str) -> String {
    let before = company.audit("kind=refusal&count=1").await;
    let response = caller.send(method.clone(), &url(company, pattern), &body(company, method, pattern)).await;

    // The log limits how often it records invalid credentials, so their entries depend on how long this test has run.
    let is_authenticated = response.status != StatusCode::UNAUTHORIZED;
    let is_refused = is_authenticated && company.audit("kind=refusal&count=1").await != before;
    format!("{}{}", response.status.as_u16(), if is_refused { "!" } else { " " })
}

#[tokio::test]
async fn every_endpoint_answers_each_caller_as_the_table_says() {
    let company = Company::new().await;
    company.join("colleague", "web", "viewer").await;
    let stranger = company.member("stranger", "rival", "admin").await;
    let viewer = company.member("viewer", "web", "viewer").await;
    let developer = company.member("developer", "web", "developer").await;
    let admin = company.member("admin", "web", "admin").await;
    let (narrow, _) = company.deploy_token(&admin).await;
    let (revoked, token) = company.deploy_token(&admin).await;
    admin.delete(&format!("/tokens/{}", token.id)).await.empty();
    let nobody = Caller { controller: &company.controller, authorization: String::new() };

    let mut actual = BTreeSet::new();
    for (method, pattern) in endpoints(&company).await {
        let mut row = Vec::new();
        for caller in [&nobody, &revoked] {
            row.push(
                caller.send(method.clone(), &url(&company, &pattern), &Value::Null).await.status.as_str().to_owned(),
            );
        }
        for (is_protected, callers) in
            [(true, &[&developer][..]), (false, &[&stranger, &viewer, &narrow, &developer, &admin])]
        {
            if pattern != "/logins" {
                company.controller.post("/apps/shop/access", &json!({ "is_protected": is_protected })).await.empty();
            }
            for caller in callers {
                row.push(outcome(&company, caller, &method, &pattern).await);
            }
        }
        actual.insert(format!("{} {method} {pattern}", row.join(" ")));
    }

    let expected: BTreeSet<_> = TABLE.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect();
    let [unexpected, absent] = [&actual - &expected, &expected - &actual].map(|rows| Vec::from_iter(rows).join("\n"));
    assert!(actual == expected, "the controller answers:\n{unexpected}\n\nthe table has instead:\n{absent}");
}

/// Returns the paths at which the caller finds a secret of `shop` or of the platform.
async fn leaks(company: &Company, caller: &Caller<'_>) -> Vec<String> {
    let reads = endpoints(company).await.into_iter().filter(|(method, _)| method == Method::GET);
    let mut paths: Vec<_> = reads.map(|(_, pattern)| url(company, &pattern)).collect();
    paths.extend(paths.clone().iter().map(|path| path.replace("/shop", "/postgres")));
    paths.extend(company.controller.events("").await.iter().map(|event| format!("/events/{}", event.id)));

    let mut leaks = Vec::new();
    for path in paths {
        let text = caller.get(&format!("{path}?expand=true&active=true")).await.text();
        assert!(!text.contains("PRIVATE KEY") && !text.contains("PLATFORM_SECRET"), "{path}: {text}");
        leaks.extend(text.contains(MARKER).then_some(path));
    }
    leaks
}

#[tokio::test]
async fn no_secret_reaches_a_viewer_or_another_team() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    let viewer = company.member("viewer", "web", "viewer").await;
    let stranger = company.member("stranger", "rival", "admin").await;
    assert!(leaks(&company, &developer).await.contains(&"/apps/shop/release".to_owned()), "the search finds nothing");

    assert_eq!(leaks(&company, &viewer).await, [""; 0]);
    assert_eq!(leaks(&company, &stranger).await, [""; 0]);
    company.protect_shop().await;
    assert_eq!(leaks(&company, &developer).await, [""; 0]);
    assert!(!company.controller.get("/audit?count=1000").await.text().contains(MARKER));

    for list in [
        "/apps",
        "/app-summaries",
        "/releases",
        "/routes",
        "/resources",
        "/active-jobs",
        "/events",
        "/audit",
        "/users",
        "/teams",
    ] {
        let text = stranger.get(list).await.json::<Value>().to_string();
        assert!(![&company.shop.id, "\"shop", "viewer@"].iter().any(|part| text.contains(part)), "{list}: {text}");
    }
}
