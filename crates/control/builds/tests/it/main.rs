//! The queue of builds, and the webhooks that fill it.

#![forbid(unsafe_code)]

use aws_lc_rs::hmac;
use flynn_test_controller::{Caller, Company, Response};
use flynn_types::source::{Build, BuildAssignment, BuildState, Repository, is_webhook_author};
use http::Method;
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, Connection as _, PgConnection};

const URL: &str = "git@example.com:web/shop.git";

async fn connect(caller: &Caller<'_>) -> Repository {
    caller.put("/apps/shop/repository", json!({ "url": URL })).await.json()
}

/// Sends a push event with the headers and fields that the provider documents.
async fn push(company: &Company, repository: &Repository, provider: &str, branch: &str) -> Response {
    let mut payload =
        json!({ "ref": format!("refs/heads/{branch}"), "before": "0".repeat(40), "after": "a".repeat(40) });
    match provider {
        "GitLab" => payload["user_username"] = "pusher".into(),
        _ => payload["sender"] = json!({ "id": 1, "login": "pusher" }),
    }
    let json = payload.to_string();
    let form = url::form_urlencoded::Serializer::new(String::new()).append_pair("payload", &json).finish();
    let (body, signed) = match provider {
        "GitHub" => (&form, &form),
        "Gitea" => (&form, &json),
        _ => (&json, &json),
    };

    let secret = repository.webhook_secret.as_str();
    let signature = hex::encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), signed.as_bytes()));
    let prefixed = format!("sha256={signature}");
    let headers = match provider {
        "GitHub" => [("X-GitHub-Event", "push"), ("X-Hub-Signature-256", &prefixed)],
        "GitLab" => [("X-Gitlab-Event", "Push Hook"), ("X-Gitlab-Token", secret)],
        "Gitea" => [("X-Gitea-Event", "push"), ("X-Gitea-Signature", &signature)],
        _ => [("X-Forgejo-Event", "push"), ("X-Forgejo-Signature", &signature)],
    };
    let path = repository.webhook_url.trim_start_matches("https://controller.example.com");
    company.controller.raw(Method::POST, path, &headers, body).await
}

async fn claim(company: &Company) -> Option<BuildAssignment> {
    company.controller.post("/builds/claim", &Value::Null).await.json()
}

async fn report(company: &Company, build: &Build, number: i64, state: &str, output: &str) -> bool {
    let progress = json!({ "number": number, "state": state, "output": output });
    company.controller.post(&format!("/builds/{}/progress", build.id), &progress).await.json()
}

#[tokio::test]
async fn only_a_signed_push_to_the_branch_starts_a_build() {
    let company = Company::new().await;
    let repository = connect(&company.member("developer", "web", "developer").await).await;
    let as_shown: Repository = company.controller.get("/apps/shop/repository").await.json();

    for provider in ["GitHub", "GitLab", "Gitea", "Forgejo"] {
        push(&company, &as_shown, provider, "main").await.says(403, "signature");
        push(&company, &repository, provider, "draft").await.says(200, "another branch");
        assert!(claim(&company).await.is_none());

        for _ in 0..2 {
            push(&company, &repository, provider, "main").await.says(200, "queued");
        }
        let BuildAssignment { build, ssh_key, .. } = claim(&company).await.unwrap();
        assert_eq!([&build.author, &build.source.location], [&format!("{provider} user pusher"), URL]);
        assert_eq!(build.source.branch, "refs/heads/main");
        assert!(is_webhook_author(&build.author));
        assert!(ssh_key.contains("PRIVATE KEY"));
        report(&company, &build, 1, "succeeded", "").await;
    }
}

async fn set_database_available(company: &Company, is_available: bool) {
    let database = &company.controller.database;
    let options = database.options();
    let statement = format!("ALTER DATABASE {} ALLOW_CONNECTIONS {is_available}", options.get_database().unwrap());
    let mut admin = PgConnection::connect_with(&options.database("postgres")).await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(statement)).execute(&mut admin).await.unwrap();
    if !is_available {
        database.cut_connections().await;
    }
}

#[tokio::test]
async fn a_push_during_a_failover_is_built_afterwards() {
    let company = Company::new().await;
    let repository = connect(&company.member("developer", "web", "developer").await).await;
    let with_wrong_secret = Repository { webhook_secret: "wrong".into(), ..repository.clone() };

    set_database_available(&company, false).await;
    push(&company, &with_wrong_secret, "GitLab", "main").await.says(202, "when it is back");
    push(&company, &repository, "GitHub", "main").await.says(202, "when it is back");
    set_database_available(&company, true).await;

    company.controller.wait_for_text("/apps/shop/builds", "queued").await;
    assert_eq!(claim(&company).await.unwrap().build.author, "GitHub user pusher");
}

#[tokio::test]
async fn a_developers_repository_stops_deploying_when_the_app_is_protected() {
    let company = Company::new().await;
    let repository = connect(&company.member("developer", "web", "developer").await).await;

    company.protect_shop().await;

    push(&company, &repository, "Gitea", "main").await.says(200, "the app is protected");
    assert!(claim(&company).await.is_none());
    connect(&company.member("admin", "web", "admin").await).await;
    push(&company, &repository, "Gitea", "main").await.says(200, "queued");
}

#[tokio::test]
async fn builds_of_an_app_take_turns_and_their_logs_stay_within_the_team() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    connect(&developer).await;
    for location in ["https://example.com/first", "https://example.com/second"] {
        developer.post("/apps/shop/builds", json!({ "location": location })).await.json::<Build>();
    }

    let BuildAssignment { build, ssh_key, .. } = claim(&company).await.unwrap();
    assert!(ssh_key.is_empty() && claim(&company).await.is_none());
    assert!(!report(&company, &build, 1, "running", "größer ").await);
    let path = format!("/apps/shop/builds/{}", build.id);
    developer.delete(&path).await.empty();
    assert!(report(&company, &build, 1, "running", "größer ").await);
    report(&company, &build, 2, "cancelled", "end").await;

    developer.get(&format!("{path}/log")).await.says(200, r#""text":"größer end""#);
    assert_eq!(developer.get(&path).await.json::<Build>().state, BuildState::Cancelled);
    assert!(claim(&company).await.unwrap().build.source.location.ends_with("second"));
    let stranger = company.member("stranger", "rival", "admin").await;
    stranger.get(&format!("/apps/other/builds/{}/log", build.id)).await.not_found();
}

#[tokio::test]
async fn a_developer_who_cancels_too_late_is_told_so() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    developer.post("/apps/shop/builds", json!({ "location": "https://example.com/shop" })).await.json::<Build>();
    let id = claim(&company).await.unwrap().build.id;
    let progress = json!({ "number": 1, "state": "running", "release": id });
    company.controller.post(&format!("/builds/{id}/progress"), &progress).await.json::<bool>();

    developer.delete(&format!("/apps/shop/builds/{id}")).await.says(409, "flynn deployment cancel");
}

#[tokio::test]
async fn the_webhook_and_the_channels_come_back_with_a_restore() {
    let (backup, cluster) = (Company::new().await, Company::new().await);
    let repository = connect(&backup.member("admin", "web", "admin").await).await;
    let channel = json!({ "kind": "slack", "target": "https://chat.example.com/a", "team": "web" });
    backup.controller.post("/notification-channels", &channel).await.json::<Value>();
    backup.controller.put("/notification-settings", &json!({ "smtp_user": "mailer" })).await.json::<Value>();

    for table in ["repositories", "notification_settings", "notification_channels"].repeat(2) {
        let path = format!("/access-records/{table}");
        cluster.controller.post(&path, &backup.controller.get(&path).await.json()).await.empty();
    }

    push(&cluster, &repository, "GitHub", "main").await.says(200, "queued");
    for path in ["/notification-channels", "/notification-settings"] {
        assert_eq!(cluster.controller.get(path).await.text(), backup.controller.get(path).await.text());
    }
}
