//! A person looks after their own account, and a team demands a safe login.

use flynn_test_controller::{Browser, Company, PASSWORD};
use flynn_types::access::Token;
use serde_json::{Value, json};

/// Returns the recovery codes.
pub(super) async fn turn_on_second_factor(browser: &mut Browser<'_>) -> Vec<String> {
    let begun: Value = browser.post("/auth/totp", json!({ "password": PASSWORD })).await.json();
    let key = totp_rs::Secret::try_from_base32(begun["secret"].as_str().unwrap()).unwrap();
    let authenticator = totp_rs::Builder::new().with_secret(key).build().unwrap();
    let code = authenticator.generate(chrono::Utc::now().timestamp().cast_unsigned()).to_string();

    let confirmed: Value = browser.post("/auth/totp/confirm", json!({ "code": code })).await.json();
    serde_json::from_value(confirmed["recovery_codes"].clone()).unwrap()
}

#[tokio::test]
async fn a_person_without_their_phone_logs_in_once_with_each_recovery_code() {
    let company = Company::new().await;
    let mut browser = company.join("lead", "web", "admin").await;
    let codes = turn_on_second_factor(&mut browser).await;
    assert_eq!(codes.len(), 10);

    let mut elsewhere = company.browser("192.0.2.2");
    elsewhere.log_in("lead", PASSWORD, &format!(" {} ", codes[0].to_uppercase())).await.says(200, "false");
    elsewhere.log_in("lead", PASSWORD, &codes[0]).await.says(401, "code");
    browser.get("/auth/session", &[]).await.says(200, r#""recovery_codes_left":9"#);

    browser.post("/auth/totp/confirm", json!({ "code": codes[1] })).await.says(409, "");
    browser.post("/auth/recovery-codes", json!({ "password": "wrong", "code": codes[1] })).await.says(401, "");
    browser.post("/auth/recovery-codes", json!({ "password": PASSWORD, "code": codes[1] })).await.says(200, "");
    elsewhere.log_in("lead", PASSWORD, &codes[2]).await.says(401, "code");
}

#[tokio::test]
async fn a_person_sees_their_logins_and_logs_out_everywhere() {
    let company = Company::new().await;
    let mut browser = company.join("lead", "web", "admin").await;
    let client = company.log_in_client(&mut browser).await;
    let colleague = company.member("colleague", "web", "viewer").await;
    let token: Token = client.post("/tokens", json!({ "name": "ci" })).await.json();
    let mut cafe = company.browser("192.0.2.99");
    cafe.log_in("lead", PASSWORD, "").await.says(200, "");

    let logins: Vec<Value> = client.get("/logins").await.json();
    let kinds: Vec<_> = logins.iter().map(|it| (it["is_browser"] == true, it["is_current"] == true)).collect();
    assert_eq!(kinds, [(true, false), (false, true), (true, false)]);
    assert_eq!(logins[2]["address"], "192.0.2.99");

    let path = format!("/logins/{}", logins[2]["id"].as_str().unwrap());
    colleague.delete(&path).await.not_found();
    client.delete(&path).await.empty();
    cafe.get("/api/apps", &[]).await.says(401, "");

    client.delete("/logins").await.empty();
    client.get("/apps").await.says(401, "");
    browser.get("/api/apps", &[]).await.says(401, "");
    colleague.get("/apps").await.says(200, "");
    company.bearer(&token.secret).get("/apps").await.says(200, "");
}

#[tokio::test]
async fn a_team_that_requires_a_second_factor_is_closed_to_a_member_without_one() {
    let company = Company::new().await;
    let mut leads_browser = company.join("lead", "web", "admin").await;
    let lead = company.log_in_client(&mut leads_browser).await;
    let mut browser = company.join("careless", "web", "admin").await;
    let careless = company.log_in_client(&mut browser).await;
    let (token, _) = company.deploy_token(&careless).await;
    company.controller.put("/teams/rival/members/careless@example.com", &json!({ "role": "viewer" })).await.empty();

    lead.put("/teams/web/login-rule/second-factor", Value::Null).await.says(409, "lock you out");
    turn_on_second_factor(&mut leads_browser).await;
    lead.put("/teams/web/login-rule/second-factor", Value::Null).await.empty();

    for caller in [&careless, &token] {
        caller.get("/apps/shop").await.says(403, "requires a second factor");
    }
    careless.put("/teams/web/login-rule/any", Value::Null).await.says(403, "requires a second factor");
    for list in ["/apps", "/events", "/audit", "/tokens"] {
        assert!(!careless.get(list).await.text().contains("lead@"), "{list}");
    }
    careless.get("/unmet-login-rules").await.says(200, r#"[{"team":"web","rule":"second-factor"}]"#);
    careless.get("/apps/other").await.says(200, "");

    turn_on_second_factor(&mut browser).await;
    token.get("/apps/shop").await.says(200, "");
}
