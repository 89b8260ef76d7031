//! People share a cluster. This module sets up two teams, and acts as their members.

use base64::Engine as _;
use flynn_controller::{Config, Mode, TokenKey};
use flynn_test_support::tokens::Authority;
use flynn_types::access::{AuditEntry, Invitation, Token};
use flynn_types::controller::{App, Release};
use http::Method;
use serde_json::{Value, json};
use sha2::Digest as _;
use sqlx::{AssertSqlSafe, Connection as _, PgConnection};
use tokio_util::task::AbortOnDropHandle;

use crate::controller::{Controller, Response, manifest, provider};

pub const SITE: &str = "dashboard.example.com";
pub const PASSWORD: &str = "a long enough password";
/// Every secret of the app `shop` has this text, except for its private key.
pub const MARKER: &str = "m4rker";
pub const RESOURCE: &str = "11111111-1111-1111-1111-111111111111";
pub const JOB: &str = "22222222-2222-2222-2222-222222222222";
pub const VERIFIER: &str = "the-verifier-of-the-client";
pub const OUT_OF_BAND: &str = "urn:ietf:wg:oauth:2.0:oob";

/// The team `web` has the app `shop`, with one of everything. The team `rival` has the app `other`.
pub struct Company {
    pub controller: Controller,
    pub outside_issuer: Authority,
    pub shop: App,
    pub other: App,
    pub release: Release,
    pub route: String,
    pub deployment: String,
    _provider: AbortOnDropHandle<()>,
}

/// A person or a script with a credential for the API.
pub struct Caller<'a> {
    pub controller: &'a Controller,
    pub authorization: String,
}

/// A browser at the site for logging in.
pub struct Browser<'a> {
    pub controller: &'a Controller,
    pub address: String,
    pub cookies: String,
}

pub fn id_of(response: &Response) -> String {
    response.json::<Value>()["id"].as_str().unwrap().to_owned()
}

pub fn http_route(domain: &str, path: &str, service: &str) -> Value {
    json!({ "type": "http", "domain": domain, "path": path, "service": service })
}

impl Company {
    pub async fn new() -> Self {
        Self::start_in(Mode::Standalone, |_| {}).await
    }

    pub async fn start_in(mode: Mode, change: impl FnOnce(&mut Config)) -> Self {
        let outside_issuer = Authority::default();
        let controller = Controller::start_in(Controller::database().await, mode, |config: &mut Config| {
            config.default_route_domain = "example.com".into();
            config.log_aggregator = "invalid".into();
            config.tokens = TokenKey::parse(&outside_issuer.public_key(), TokenKey::DEFAULT_MAX_LIFETIME).ok();
            change(config);
        })
        .await;
        let post = async |path: &str, body: Value| id_of(&controller.post(path, &body).await);
        let put = async |path: &str, body: Value| assert_eq!(controller.put(path, &body).await.status, 200, "{path}");

        for name in ["controller", "postgres", "blobstore"] {
            let app = post("/apps", json!({ "name": name, "meta": { "flynn-system-app": "true" } })).await;
            let release = post("/releases", json!({ "app_id": app, "env": { "PLATFORM_SECRET": MARKER } })).await;
            post(&format!("/apps/{name}/deploy"), json!({ "id": release })).await;
        }
        post("/apps/controller/routes", http_route("controller.example.com", "/", "controller")).await;
        let (url, _provider) = provider().await;
        post("/providers", json!({ "name": "db", "url": format!("{url}/{MARKER}") })).await;

        put("/teams/web", Value::Null).await;
        put("/teams/rival", Value::Null).await;
        let shop: App = controller.post("/apps?team=web", &json!({ "name": "shop" })).await.json();
        let other = controller.post("/apps?team=rival", &json!({ "name": "other" })).await.json();

        let mut image = manifest();
        image["entrypoints"]["_default"]["env"]["BAKED_IN"] = MARKER.into();
        let image =
            post("/artifacts", json!({ "type": "flynn", "uri": "http://images/shop", "manifest": image })).await;
        let web = json!({ "args": ["serve"], "env": { "OF_TYPE": MARKER }, "ports": [{ "service": { "name": "shop-web" } }] });
        let release = json!({ "app_id": shop.id, "artifacts": [image], "env": { "SECRET": MARKER }, "processes": { "web": web } });
        let release: Release = controller.post("/releases", &release).await.json();
        let deployment = post("/apps/shop/deploy", json!({ "id": release.id })).await;
        put(&format!("/apps/shop/formations/{}", release.id), json!({})).await;

        let resource = json!({ "external_id": "1", "env": { "PGPASSWORD": MARKER }, "apps": ["shop"] });
        put(&format!("/providers/db/resources/{RESOURCE}"), resource).await;
        let job = json!({ "uuid": JOB, "app": shop.id, "release": release.id, "state": "pending", "args": ["login", MARKER] });
        put(&format!("/apps/shop/jobs/{JOB}"), job).await;
        let pair = rcgen::generate_simple_self_signed(["shop.org".to_owned()]).unwrap();
        let mut route = http_route("shop.org", "/", "shop-web");
        route["certificate"] = json!({ "cert": pair.cert.pem(), "key": pair.signing_key.serialize_pem() });
        let policy = json!({ "users": [format!("staff:salt:{MARKER}")] });
        let route = post("/apps/shop/route-policies", json!({ "route": route, "policy": policy })).await;

        Self { controller, outside_issuer, shop, other, release, route, deployment, _provider }
    }

    pub fn browser(&self, address: &str) -> Browser<'_> {
        Browser { controller: &self.controller, address: address.to_owned(), cookies: String::new() }
    }

    pub fn bearer(&self, token: &str) -> Caller<'_> {
        Caller { controller: &self.controller, authorization: format!("Bearer {token}") }
    }

    /// Invites `NAME@example.com`, who accepts in the returned browser.
    pub async fn join(&self, name: &str, team: &str, role: &str) -> Browser<'_> {
        let new = json!({ "email": format!("{name}@example.com"), "team": team, "role": role });
        let mut browser = self.browser("192.0.2.1");
        browser.accept(&self.controller.post("/invitations", &new).await.json()).await.json::<Value>();
        browser
    }

    /// Returns the client of a new member after `flynn login`.
    pub async fn member(&self, name: &str, team: &str, role: &str) -> Caller<'_> {
        self.log_in_client(&mut self.join(name, team, role).await).await
    }

    /// Returns the client after a `flynn login` that the browser's person has confirmed.
    pub async fn log_in_client(&self, browser: &mut Browser<'_>) -> Caller<'_> {
        let code = browser.authorize().await;
        self.bearer(browser.redeem(&code, VERIFIER).await.json::<Value>()["access_token"].as_str().unwrap())
    }

    pub async fn deploy_token(&self, owner: &Caller<'_>) -> (Caller<'_>, Token) {
        let token: Token =
            owner.post("/tokens", json!({ "name": "ci", "apps": ["shop"], "actions": ["deploy"] })).await.json();
        (self.bearer(&token.secret), token)
    }

    pub async fn protect_shop(&self) {
        self.controller.post("/apps/shop/access", &json!({ "is_protected": true })).await.empty();
    }

    /// Changes the database directly, as time or an earlier release would have.
    pub async fn execute(&self, statements: &str) {
        let mut sql = PgConnection::connect_with(&self.controller.database.options()).await.unwrap();
        sqlx::raw_sql(AssertSqlSafe(statements.to_owned())).execute(&mut sql).await.unwrap();
    }

    pub async fn audit(&self, query: &str) -> Vec<AuditEntry> {
        self.controller.get(&format!("/audit?{query}")).await.json()
    }
}

impl Caller<'_> {
    pub async fn send(&self, method: Method, path: &str, body: &Value) -> Response {
        let mut headers = vec![
            ("content-type", "application/json"),
            ("accept", "application/json"),
            ("x-forwarded-for", "10.9.9.9, 192.0.2.7"),
        ];
        headers.extend(Some(("authorization", self.authorization.as_str())).filter(|(_, value)| !value.is_empty()));
        self.controller
            .raw(method, path, &headers, &if body.is_null() { String::new() } else { body.to_string() })
            .await
    }

    pub async fn get(&self, path: &str) -> Response {
        self.send(Method::GET, path, &Value::Null).await
    }

    pub async fn post(&self, path: &str, body: Value) -> Response {
        self.send(Method::POST, path, &body).await
    }

    pub async fn put(&self, path: &str, body: Value) -> Response {
        self.send(Method::PUT, path, &body).await
    }

    pub async fn delete(&self, path: &str) -> Response {
        self.send(Method::DELETE, path, &Value::Null).await
    }
}

impl Browser<'_> {
    pub async fn get(&self, path: &str, headers: &[(&str, &str)]) -> Response {
        self.controller
            .raw(Method::GET, path, &[&[("host", SITE), ("cookie", &self.cookies)], headers].concat(), "")
            .await
    }

    pub async fn post(&mut self, path: &str, body: Value) -> Response {
        self.post_from(&format!("https://{SITE}"), path, body).await
    }

    pub async fn post_from(&mut self, origin: &str, path: &str, body: Value) -> Response {
        let headers = [
            ("host", SITE),
            ("origin", origin),
            ("content-type", "application/json"),
            ("cookie", &self.cookies),
            ("x-forwarded-for", &self.address),
        ];
        let response = self.controller.raw(Method::POST, path, &headers, &body.to_string()).await;
        self.keep_cookies(&response);
        response
    }

    pub fn keep_cookies(&mut self, response: &Response) {
        for line in response.headers.get_all("set-cookie") {
            self.cookies = format!("{}; {}", line.to_str().unwrap().split(';').next().unwrap(), self.cookies);
        }
    }

    pub async fn accept(&mut self, invitation: &Invitation) -> Response {
        let secret = invitation.url.split_once('#').unwrap().1;
        self.post("/auth/invitation/accept", json!({ "secret": secret, "password": PASSWORD })).await
    }

    pub async fn log_in(&mut self, name: &str, password: &str, code: &str) -> Response {
        self.post("/auth/login", json!({ "email": format!("{name}@example.com"), "password": password, "code": code }))
            .await
    }

    pub fn authorization_request(redirect: &str) -> Value {
        let challenge = base64::prelude::BASE64_URL_SAFE_NO_PAD.encode(sha2::Sha256::digest(VERIFIER));
        json!({ "client_id": "flynn-cli", "redirect_uri": redirect, "code_challenge": challenge, "code_challenge_method": "S256" })
    }

    pub async fn authorize(&mut self) -> String {
        let issued: Value = self.post("/auth/authorize", Self::authorization_request(OUT_OF_BAND)).await.json();
        issued["code"].as_str().unwrap().to_owned()
    }

    pub async fn redeem(&self, code: &str, verifier: &str) -> Response {
        let form =
            format!("grant_type=authorization_code&code={code}&code_verifier={verifier}&redirect_uri={OUT_OF_BAND}");
        self.controller.raw(Method::POST, "/oauth/token", &[("host", SITE)], &form).await
    }
}
