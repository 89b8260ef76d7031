//! People log in at a real OpenID Connect provider: `oidc-provider` from npm.

use std::collections::BTreeMap;
use std::process::Stdio;

use flynn_controller::Mode;
use flynn_core::config::SingleSignOn;
use flynn_test_controller::{Browser, Company, PASSWORD, SITE};
use flynn_types::access::{Invitation, Role, User};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::accounts::turn_on_second_factor;

const PROGRAM: &str = "dashboard/e2e/identity-provider";

/// Starts a provider, and a company whose developers are those of the group `staff`.
async fn start(trust_email: &str) -> (Company, Child) {
    let port = flynn_test_support::port::reserve().to_string();
    let mut command = Command::new(flynn_test_support::checkout::path(PROGRAM));
    command.args(["127.0.0.1", &port, &format!("https://{SITE}/auth/sso/callback")]);
    let mut provider = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let first_line = BufReader::new(provider.stdout.as_mut().unwrap()).lines().next_line().await;
    assert_eq!(first_line.unwrap().as_deref(), Some("ready"));

    let issuer = format!("http://127.0.0.1:{port}");
    let variables = BTreeMap::from([
        ("OIDC_ISSUER", issuer.as_str()),
        ("OIDC_CLIENT_ID", "flynn"),
        ("OIDC_CLIENT_SECRET", "secret"),
        ("OIDC_GROUPS", "staff=web:developer"),
        ("OIDC_TRUST_EMAIL", trust_email),
    ]);
    let settings = SingleSignOn::from_vars(&|name| variables.get(name).copied().unwrap_or_default().to_owned());
    (Company::start_in(Mode::Standalone, |config| config.single_sign_on = settings.unwrap()).await, provider)
}

/// Returns the address to which the provider redirects, without following it.
async fn ask_provider(cookies: &tempfile::NamedTempFile, url: &str, form: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{redirect_url}", url]).args(form);
    let output = curl.arg("-b").arg(cookies.path()).arg("-c").arg(cookies.path()).output().await.unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// Signs in at the provider after a request to `path`. Returns the page at which the browser ends up.
async fn pass_provider(browser: &mut Browser<'_>, path: &str, body: Value, login: &str) -> String {
    let begun: Value = browser.post(path, body).await.json();
    let cookies = tempfile::NamedTempFile::new().unwrap();
    let form = ask_provider(&cookies, begun["url"].as_str().unwrap(), &[]).await;
    let resumed = ask_provider(&cookies, &form, &["--data-urlencode", &format!("login={login}")]).await;
    let callback = ask_provider(&cookies, &resumed, &[]).await;

    let site = format!("https://{SITE}");
    let response = browser.get(callback.strip_prefix(&site).expect(&callback), &[]).await;
    browser.keep_cookies(&response);
    response.headers["location"].to_str().unwrap().trim_start_matches(&site).to_owned()
}

async fn sign_on(browser: &mut Browser<'_>, login: &str) -> String {
    pass_provider(browser, "/auth/sso", json!({}), login).await
}

async fn user_in(browser: &Browser<'_>) -> Option<User> {
    serde_json::from_value(browser.get("/auth/session", &[]).await.json::<Value>()["user"].take()).unwrap()
}

#[tokio::test]
async fn an_unattended_browser_cannot_connect_a_strangers_identity() {
    let (company, _provider) = start("").await;
    let mut unattended = company.join("lead", "web", "admin").await;

    assert_eq!(sign_on(&mut unattended, "intruder").await, "/login?error=not_invited");

    let mut intruder = company.browser("192.0.2.66");
    sign_on(&mut intruder, "intruder").await;
    assert_eq!(user_in(&intruder).await, None);
}

#[tokio::test]
async fn a_person_connects_and_disconnects_single_sign_on_with_password_and_code() {
    let (company, _provider) = start("").await;
    let mut browser = company.join("lead", "web", "admin").await;
    let codes = turn_on_second_factor(&mut browser).await;
    let proof = |index: usize| json!({ "password": PASSWORD, "code": codes[index] });
    browser.post("/auth/sso/connect", json!({ "password": PASSWORD })).await.says(401, "code");
    browser.post("/auth/sso/connect", json!({ "password": "wrong", "code": codes[0] })).await.says(401, "password");

    assert_eq!(pass_provider(&mut browser, "/auth/sso/connect", proof(0), "work-name").await, "/account");

    assert!(company.audit("actor=lead@example.com&kind=change").await[0].description.starts_with("Connect single"));
    browser.post("/auth/sso/connect", proof(1)).await.says(409, "disconnect");
    let mut laptop = company.browser("192.0.2.2");
    sign_on(&mut laptop, "work-name").await;
    assert_eq!(user_in(&laptop).await.unwrap().email, "lead@example.com");

    browser.post("/auth/sso/disconnect", proof(2)).await.says(200, "");
    assert_eq!(user_in(&laptop).await, None);
    assert_eq!(sign_on(&mut laptop, "work-name").await, "/login?error=not_invited");
}

#[tokio::test]
async fn an_address_that_the_provider_has_not_verified_gets_no_account() {
    let (company, _provider) = start("").await;

    for login in ["boss+staff+undeclared", "boss+staff+unverified"] {
        assert_eq!(sign_on(&mut company.browser("192.0.2.1"), login).await, "/login?error=unverified_email");
        assert!(company.audit("kind=refusal").await[0].description.contains("OIDC_TRUST_EMAIL"));
    }
}

#[tokio::test]
async fn an_operator_can_trust_a_provider_that_verifies_no_address() {
    let (company, _provider) = start("true").await;
    let mut browser = company.browser("192.0.2.1");

    sign_on(&mut browser, "ann+staff+unverified").await;

    assert_eq!(user_in(&browser).await.unwrap().email, "ann@example.com");
}

#[tokio::test]
async fn a_person_in_too_many_groups_learns_why_and_keeps_their_roles() {
    let (company, _provider) = start("").await;
    let mut browser = company.browser("192.0.2.1");
    sign_on(&mut browser, "ann+staff").await;

    let page = sign_on(&mut company.browser("192.0.2.2"), "ann+overage").await;

    assert_eq!(page, "/login?error=too_many_groups");
    assert_eq!(user_in(&browser).await.unwrap().grants.len(), 1);
}

#[tokio::test]
async fn a_team_that_requires_single_sign_on_admits_no_login_by_password() {
    let (company, _provider) = start("").await;
    let mut by_password = company.join("lead", "web", "admin").await;
    pass_provider(&mut by_password, "/auth/sso/connect", json!({ "password": PASSWORD }), "lead").await;
    by_password.log_in("lead", PASSWORD, "").await.says(200, "");
    let mut by_provider = company.browser("192.0.2.2");
    sign_on(&mut by_provider, "lead").await;

    let client = company.log_in_client(&mut by_provider).await;
    client.put("/teams/web/login-rule/single-sign-on", Value::Null).await.empty();

    client.get("/apps/shop").await.says(200, "");
    let other_client = company.log_in_client(&mut by_password).await;
    other_client.get("/apps/shop").await.says(403, "requires single sign-on");

    // A token would carry the password's login into the team.
    let token: Value = other_client.post("/tokens", json!({ "name": "way around" })).await.json();
    company.bearer(token["secret"].as_str().unwrap()).get("/apps/shop").await.says(403, "requires single sign-on");
    let (token, _) = company.deploy_token(&client).await;
    token.get("/apps/shop").await.says(200, "");
}

async fn sign_on_invited(company: &Company, invitation: &Invitation, login: &str) -> String {
    let start = json!({ "invitation": invitation.url.split_once('#').unwrap().1 });
    pass_provider(&mut company.browser("192.0.2.3"), "/auth/sso", start, login).await
}

async fn roles_after_sign_on(company: &Company, login: &str) -> Vec<Role> {
    let mut browser = company.browser("192.0.2.1");
    sign_on(&mut browser, login).await;
    user_in(&browser).await.unwrap().grants.iter().map(|grant| grant.role).collect()
}

#[tokio::test]
async fn an_invited_person_who_leaves_their_group_loses_the_team() {
    let (company, _provider) = start("").await;
    let invited = json!({ "email": "ann@example.com", "team": "web", "role": "viewer" });
    let invitation: Invitation = company.controller.post("/invitations", &invited).await.json();

    sign_on_invited(&company, &invitation, "ann+staff").await;
    assert_eq!(roles_after_sign_on(&company, "ann+staff").await, [Role::Developer]);

    assert_eq!(roles_after_sign_on(&company, "ann").await, []);
}

#[tokio::test]
async fn a_colleague_who_opens_an_invitation_does_not_use_it_up() {
    let (company, _provider) = start("").await;
    assert_eq!(roles_after_sign_on(&company, "ann+staff").await, [Role::Developer]);
    let invited = json!({ "email": "bob@example.com", "team": "web", "role": "admin" });
    let invitation: Invitation = company.controller.post("/invitations", &invited).await.json();

    assert_eq!(sign_on_invited(&company, &invitation, "ann+staff").await, "/login?error=other_invitee");

    sign_on_invited(&company, &invitation, "bob").await;
    assert_eq!(roles_after_sign_on(&company, "bob").await, [Role::Admin]);
    assert_eq!(roles_after_sign_on(&company, "ann+staff").await, [Role::Developer]);
}
