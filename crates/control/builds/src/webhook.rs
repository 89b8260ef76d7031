//! Reads the webhooks of GitHub, GitLab, Gitea and Forgejo. Pure.
//!
//! The payload of a push only says that a branch has moved. The build fetches the configured address, so a replayed or reordered request
//! cannot bring back old code.

use std::borrow::Cow;

use aws_lc_rs::{constant_time, hmac};
use axum::http::HeaderMap;
use flynn_store::{Result, forbidden, invalid};
use serde::Deserialize;
use serde::de::DeserializeOwned;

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
    /// Only an event for a deletion has this, and its `ref` is a short name. Gitea sends no push for a deleted branch.
    ref_type: String,
    after: String,
    sender: Option<Sender>,
    /// GitLab's form of the sender.
    user_username: Option<String>,
}

#[derive(Deserialize)]
struct Sender {
    login: Option<String>,
}

/// A request whose signature is right.
pub struct Event<'a> {
    pub(crate) provider: &'static str,
    pub(crate) name: &'a str,
    json: Cow<'a, [u8]>,
    /// `None` for another kind of event.
    pub(crate) push: Option<Push>,
}

/// A push to any branch.
pub(crate) struct Push {
    /// Empty for a tag.
    pub(crate) branch: String,
    pub(crate) is_deletion: bool,
    author: String,
}

pub(crate) fn authenticate<'a>(headers: &'a HeaderMap, body: &'a [u8], secret: &str) -> Result<Event<'a>> {
    // GitHub's default is a form, which has the JSON in one field.
    let field =
        url::form_urlencoded::parse(body).find(|(name, _)| name == "payload").filter(|_| !body.starts_with(b"{"));
    let json = field.map_or(Cow::Borrowed(body), |(_, json)| json.into_owned().into_bytes().into());

    let provider = PROVIDERS.into_iter().find(|(_, event, _)| headers.contains_key(*event));
    let authentic = provider.filter(|(name, _, proof)| {
        let Some(proof) = headers.get(*proof) else { return false };
        // GitHub signs the whole form, and Gitea only the JSON in it.
        [body, &json].iter().any(|signed| is_valid(name, proof.as_bytes(), signed, secret))
    });
    let (provider, event, _) =
        authentic.ok_or_else(|| forbidden("the signature is missing or wrong: check the webhook's secret"))?;

    let mut event = Event { provider, name: headers[event].to_str().unwrap_or_default(), json, push: None };
    event.push = event.parse_push()?;
    Ok(event)
}

impl Event<'_> {
    pub(crate) fn payload<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(&self.json).map_err(|err| invalid("", format!("the payload is invalid: {err}")))
    }

    /// Returns the name under which a user of the provider appears in builds and in the audit log.
    pub(crate) fn author(&self, login: &str) -> String {
        let login: String = login.chars().filter(char::is_ascii_graphic).take(100).collect();
        format!("{} user {login}", self.provider)
    }

    fn parse_push(&self) -> Result<Option<Push>> {
        if !["push", "Push Hook", "delete"].contains(&self.name) {
            return Ok(None);
        }

        let payload: Payload = self.payload()?;
        let login = payload.sender.and_then(|sender| sender.login).or(payload.user_username).unwrap_or_default();
        let short_name = if payload.ref_type == "branch" { payload.reference.as_str() } else { "" };
        Ok(Some(Push {
            branch: payload.reference.strip_prefix("refs/heads/").unwrap_or(short_name).to_owned(),
            is_deletion: payload.after.bytes().all(|digit| digit == b'0'),
            author: self.author(&login),
        }))
    }
}

impl Delivery {
    pub fn of(event: &Event<'_>, branch: &str) -> Self {
        match &event.push {
            None => Self::Ignored("The webhook works, but this event is no push."),
            Some(push) if push.branch != branch => Self::Ignored("The push was to another branch."),
            Some(push) if push.is_deletion => Self::Ignored("The branch was deleted."),
            Some(push) => Self::Push { author: push.author.clone() },
        }
    }
}

fn is_valid(provider: &str, proof: &[u8], body: &[u8], secret: &str) -> bool {
    // GitLab sends the secret token itself.
    if provider == "GitLab" {
        return constant_time::verify_slices_are_equal(proof, secret.as_bytes()).is_ok();
    }
    let signature = hex::decode(proof.strip_prefix(b"sha256=").unwrap_or(proof)).unwrap_or_default();
    hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), body, &signature).is_ok()
}
