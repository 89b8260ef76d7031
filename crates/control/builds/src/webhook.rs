//! Reads the webhooks of GitHub, GitLab, Gitea and Forgejo. Pure.
//!
//! A payload only says that a branch has moved. The build fetches the configured address, so a replayed or reordered request
//! cannot bring back old code.

use aws_lc_rs::{constant_time, hmac};
use axum::http::HeaderMap;
use flynn_store::{Result, forbidden, invalid};
use serde::Deserialize;

/// Each provider's name, its header for the event, and its header for the proof. Forgejo also sends Gitea's headers, and
/// both send GitHub's.
const PROVIDERS: [(&str, &str, &str); 4] = [
    ("Forgejo", "x-forgejo-event", "x-forgejo-signature"),
    ("Gitea", "x-gitea-event", "x-gitea-signature"),
    ("GitHub", "x-github-event", "x-hub-signature-256"),
    ("GitLab", "x-gitlab-event", "x-gitlab-token"),
];

/// The meaning of an authentic request.
pub enum Delivery {
    Push { author: String },
    Ignored(&'static str),
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Payload {
    #[serde(rename = "ref")]
    reference: String,
    after: String,
    sender: Option<Sender>,
    /// GitLab's form of the sender.
    user_username: Option<String>,
}

#[derive(Deserialize)]
struct Sender {
    login: Option<String>,
}

pub fn read(headers: &HeaderMap, body: &[u8], secret: &str, branch: &str) -> Result<Delivery> {
    // GitHub's default is a form, which has the JSON in one field.
    let field =
        url::form_urlencoded::parse(body).find(|(name, _)| name == "payload").filter(|_| !body.starts_with(b"{"));
    let json = field.as_ref().map_or(body, |(_, json)| json.as_bytes());

    let provider = PROVIDERS.into_iter().find(|(_, event, _)| headers.contains_key(*event));
    let authentic = provider.filter(|(name, _, proof)| {
        let Some(proof) = headers.get(*proof) else { return false };
        // GitHub signs the whole form, and Gitea only the JSON in it.
        [body, json].iter().any(|signed| is_valid(name, proof.as_bytes(), signed, secret))
    });
    let (provider, event, _) =
        authentic.ok_or_else(|| forbidden("the signature is missing or wrong: check the webhook's secret"))?;
    if headers[event] != "push" && headers[event] != "Push Hook" {
        return Ok(Delivery::Ignored("The webhook works, but this event is no push."));
    }

    let payload: Payload =
        serde_json::from_slice(json).map_err(|err| invalid("", format!("the payload is invalid: {err}")))?;
    if payload.reference.strip_prefix("refs/heads/") != Some(branch) {
        return Ok(Delivery::Ignored("The push was to another branch."));
    }
    if payload.after.bytes().all(|digit| digit == b'0') {
        return Ok(Delivery::Ignored("The branch was deleted."));
    }

    let name = payload.sender.and_then(|sender| sender.login).or(payload.user_username).unwrap_or_default();
    let name: String = name.chars().filter(char::is_ascii_graphic).take(100).collect();
    Ok(Delivery::Push { author: format!("{provider} user {name}") })
}

fn is_valid(provider: &str, proof: &[u8], body: &[u8], secret: &str) -> bool {
    // GitLab sends the secret token itself.
    if provider == "GitLab" {
        return constant_time::verify_slices_are_equal(proof, secret.as_bytes()).is_ok();
    }
    let signature = hex::decode(proof.strip_prefix(b"sha256=").unwrap_or(proof)).unwrap_or_default();
    hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), body, &signature).is_ok()
}
