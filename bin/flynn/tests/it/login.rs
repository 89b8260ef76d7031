//! OAuth login against a mock issuer whose tokens existing clusters accept.

use std::collections::HashMap;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{Query, State};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use flynn_controller::TokenKey;
use flynn_test_support::tokens::Authority;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use url::form_urlencoded;

use crate::rig::{Home, Rig, listen};
use crate::tls_proxy::TlsProxy;

type Fields = HashMap<String, String>;

/// An issuer with one user, who always consents.
struct Issuer {
    authority: Authority,
    url: String,
    cluster: String,
    /// Simulates a revoked refresh token.
    refuses: AtomicBool,
}

async fn metadata(State(issuer): State<Arc<Issuer>>) -> Json<Value> {
    let at = |path: &str| format!("{}{path}", issuer.url);
    let authorize = at("/authorize");
    let token = at("/token");
    let audiences = at("/audiences");
    Json(json!({ "authorization_endpoint": authorize, "token_endpoint": token, "audiences_endpoint": audiences }))
}

/// The code embeds the challenge and nonce, so the issuer needs no state.
async fn authorize(Query(request): Query<Fields>) -> Response {
    assert_eq!((request["response_type"].as_str(), request["code_challenge_method"].as_str()), ("code", "S256"));
    let code = format!("{} {}", request["code_challenge"], request["nonce"]);
    match request.get("state") {
        Some(state) => {
            let query = form_urlencoded::Serializer::new(String::new())
                .extend_pairs([("code", &code), ("state", state)])
                .finish();
            Redirect::to(&format!("{}?{query}", request["redirect_uri"])).into_response()
        }
        None => code.into_response(),
    }
}

async fn token(State(issuer): State<Arc<Issuer>>, body: String) -> Response {
    let request: Fields = form_urlencoded::parse(body.as_bytes()).into_owned().collect();
    let nonce = match request["grant_type"].as_str() {
        "refresh_token" if request["refresh_token"] == "for long" && !issuer.refuses.load(Ordering::Relaxed) => "",
        "authorization_code" => {
            let (challenge, nonce) = request["code"].split_once(' ').unwrap();
            assert_eq!(BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(&request["code_verifier"])), challenge);
            nonce
        }
        _ => return (StatusCode::BAD_REQUEST, Json(json!({ "error": "invalid_grant" }))).into_response(),
    };
    let mut issued = json!({ "refresh_token": "for long", "nonce": nonce });
    if request.get("audience").is_some_and(|audience| *audience == issuer.cluster) {
        issued["access_token"] = json!(issuer.authority.token(&[]));
        issued["token_type"] = json!("Bearer");
        issued["expires_in"] = json!(1800);
    }
    Json(issued).into_response()
}

async fn audiences(State(issuer): State<Arc<Issuer>>, headers: HeaderMap) -> Json<Value> {
    assert_eq!(headers["authorization"], "RefreshToken for long");
    let other = json!({ "url": "https://x", "name": "x", "type": "other" });
    Json(json!({ "audiences": [other, { "URL": issuer.cluster, "Name": "work", "Type": "flynn_controller" }] }))
}

/// Logs in with an out-of-band code and returns the last line of stderr.
async fn type_the_code(home: &Home, words: &[&str], authority: &str) -> String {
    let mut flynn = home.command(words);
    flynn.env("SSL_CERT_FILE", authority).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut flynn = flynn.spawn().unwrap();
    let mut output = BufReader::new(flynn.stderr.take().unwrap()).lines();
    let url = loop {
        let line = output.next_line().await.unwrap().expect("an address");
        if line.starts_with("https://") {
            break line;
        }
    };
    let code = tokio::process::Command::new("curl").args(["-sS", "--cacert", authority, &url]).output().await.unwrap();
    flynn.stdin.take().unwrap().write_all(&[code.stdout, b"\n".to_vec()].concat()).await.unwrap();
    let mut last = String::new();
    while let Some(line) = output.next_line().await.unwrap() {
        last = line;
    }
    assert!(flynn.wait().await.unwrap().success(), "{last}");
    last
}

#[tokio::test]
async fn a_login_lasts_until_its_refresh_token_is_revoked() {
    let (listener, url) = listen().await;
    let tls_proxy = TlsProxy::start(&url, "login.localhost").await;
    let url = format!("https://login.localhost:{}", tls_proxy.port);
    let authority = Authority::default();
    let key = TokenKey::parse(&authority.public_key(), TokenKey::DEFAULT_MAX_LIFETIME).unwrap();
    let mut issuer = Issuer { authority, url, cluster: String::new(), refuses: AtomicBool::new(false) };
    let rig = Rig::start_with(|config| config.tokens = Some(key)).await;
    rig.app("shop").await;
    let cluster = TlsProxy::start(&rig.url, "controller.flynn.localhost").await;
    issuer.cluster = format!("https://controller.flynn.localhost:{}", cluster.port);
    let issuer = Arc::new(issuer);
    let router = Router::new().route("/.well-known/oauth-authorization-server", get(metadata));
    let router =
        router.route("/authorize", get(authorize)).route("/token", post(token)).route("/audiences", get(audiences));
    let serving = tokio::spawn(IntoFuture::into_future(axum::serve(listener, router.with_state(issuer.clone()))));

    let home = Home::new();
    let authority = home.directory.path().join("authority.pem").display().to_string();
    std::fs::write(&authority, tls_proxy.certificate.clone() + &cluster.certificate).unwrap();
    let flynn = async |words: &[&str]| home.flynn_with(words, &[("SSL_CERT_FILE", &authority)], "").await;
    let output = type_the_code(&home, &["login", "--oob-code", &issuer.url], &authority).await;
    assert_eq!(output, "Logged in to cluster \"work\".");
    let config = home.config();
    assert!(config.contains(&format!("OAuthURL = \"{}/?client_id=flynn-cli\"", issuer.url)), "{config}");
    assert!(!config.contains("Key"), "{config}");
    assert!(flynn(&["apps"]).await.data().contains("  shop\n"));
    let request = format!("protocol=https\nhost=git.flynn.localhost:{}\n\n", cluster.port);
    let credentials =
        home.flynn_with(&["git-credentials", "get"], &[("SSL_CERT_FILE", &authority)], &request).await.data();
    assert!(credentials.contains("\nusername=Bearer\n") && credentials.contains("\npassword=C"), "{credentials}");

    // An expired token is refreshed. After revocation, a new login goes through the browser.
    let tokens = home.directory.path().join(format!(".flynn/tokens/login.localhost:{}/flynn-cli.json", tls_proxy.port));
    let age = || {
        let mut old: Value = serde_json::from_slice(&std::fs::read(&tokens).unwrap()).unwrap();
        old["access_tokens"][&issuer.cluster] = json!({ "access_token": "old", "expiry": "2020-01-01T00:00:00Z" });
        std::fs::write(&tokens, old.to_string()).unwrap();
    };
    age();
    assert!(flynn(&["apps"]).await.data().contains("  shop\n"));
    age();
    issuer.refuses.store(true, Ordering::Relaxed);
    let again =
        "the login is refused: invalid_grant\nReauthentication required. Run `flynn login` to get new credentials.\n";
    flynn(&["apps"]).await.assert_eq(1, "", again);
    issuer.refuses.store(false, Ordering::Relaxed);
    let browser = home.directory.path().join("xdg-open");
    std::fs::write(&browser, "#!/bin/sh\nexec curl -sSL --cacert \"$SSL_CERT_FILE\" \"$1\"\n").unwrap();
    std::fs::set_permissions(&browser, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", home.directory.path().display(), std::env::var("PATH").unwrap());
    let output = home.flynn_with(&["login"], &[("SSL_CERT_FILE", &authority), ("PATH", &path)], "").await;
    assert!(output.status == 0 && output.stderr.ends_with("Logged in to cluster \"work\".\n"), "{output:?}");
    assert!(flynn(&["apps"]).await.data().contains("  shop\n"));
    serving.abort();
}
