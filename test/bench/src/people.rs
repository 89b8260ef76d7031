//! The cost of a token, and `flynn apps` for a member of one team in a large cluster.

use std::process::Command;
use std::time::Instant;

use anyhow::Context as _;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use flynn_http::Client;
use http::{Method, Request, Response};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::controller::Controller;
use crate::fixture::runtime;
use crate::table::{Series, Table};

const APPS: usize = 1000;
const TEAMS: usize = 10;
const REQUESTS: usize = 1000;
const SITE: &str = "dashboard.example.com";
const REDIRECT: &str = "urn:ietf:wg:oauth:2.0:oob";

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let controller = Controller::start()?;
    let key = controller.client();
    runtime().block_on(create_apps(&key))?;
    let token = runtime().block_on(log_in(&key))?;
    let member = Client::new(key.base()).with_basic_auth(&token);

    let (mut with_key, mut with_token) = (Series::default(), Series::default());
    for _ in 0..REQUESTS {
        for (client, series) in [(&key, &mut with_key), (&member, &mut with_token)] {
            let started_at = Instant::now();
            runtime().block_on(client.get_text("/apps/app-0"))?;
            series.push(started_at.elapsed().as_secs_f64() * 1000.0);
        }
    }
    table.bound("a request with a token, ms over one with the key", with_token.median() - with_key.median(), 1.0);

    let config = tempfile::NamedTempFile::new()?;
    std::fs::write(&config, format!("[[cluster]]\nName = \"bench\"\nControllerURL = \"{}\"\n", key.base()))?;
    let mut lists = Series::default();
    for _ in 0..rounds.max(15) {
        let mut command = Command::new(std::env::current_exe()?.with_file_name("flynn"));
        command.arg("apps").env("FLYNNRC", config.path()).env("FLYNN_TOKEN", &token);
        lists.push(crate::client::time(command)?);
    }
    table.bound("flynn apps for a team with 100 of 1,000 apps, without the router, ms", lists.median(), 100.0);
    Ok(())
}

async fn create_apps(key: &Client) -> anyhow::Result<()> {
    key.put_json(Method::POST, "/apps", &json!({ "name": "controller", "meta": { "flynn-system-app": "true" } }))
        .await?;
    for team in 0..TEAMS {
        key.send(Method::PUT, &format!("/teams/team-{team}")).await?;
    }
    for app in 0..APPS {
        key.put_json(
            Method::POST,
            &format!("/apps?team=team-{}", app % TEAMS),
            &json!({ "name": format!("app-{app}") }),
        )
        .await?;
    }
    Ok(())
}

/// Invites a member of the first team, and returns the token of their `flynn login`.
async fn log_in(key: &Client) -> anyhow::Result<String> {
    let invitation: Value =
        key.send_json(Method::POST, "/invitations", &json!({ "email": "a@example.com", "team": "team-0" })).await?;
    let secret = invitation["url"].as_str().and_then(|url| url.rsplit('#').next());
    let form = json!({ "secret": secret, "password": "a long password" });
    let accepted = post(key, "/auth/invitation/accept", "", form.to_string()).await?;
    let cookie = accepted.headers().get("set-cookie").context("accept the invitation")?.to_str()?;

    let challenge = BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest("verifier"));
    let form = json!({ "client_id": "flynn-cli", "redirect_uri": REDIRECT, "code_challenge": challenge, "code_challenge_method": "S256" });
    let authorized = post(key, "/auth/authorize", cookie, form.to_string()).await?;
    let code = authorized.body()["code"].as_str().context("get a code")?;

    let form = format!("grant_type=authorization_code&code={code}&code_verifier=verifier&redirect_uri={REDIRECT}");
    Ok(post(key, "/oauth/token", "", form).await?.body()["access_token"].as_str().context("get a token")?.to_owned())
}

async fn post(client: &Client, path: &str, cookie: &str, body: String) -> anyhow::Result<Response<Value>> {
    let request = Request::post(format!("{}{path}", client.base()))
        .header("host", SITE)
        .header("origin", format!("https://{SITE}"));
    let request = request.header("content-type", "application/json").header("cookie", cookie).body(body.into())?;
    Ok(client.send_as_is(request, 1 << 20).await?.map(|body| serde_json::from_slice(&body).unwrap_or_default()))
}
