//! Generates the secrets without which a framework does not start, such as Rails' `SECRET_KEY_BASE`.

use flynn_next_release::STACK;
use flynn_types::controller::Release;
use rand::distr::{Alphanumeric, SampleString as _};

/// Laravel takes a key of exactly this length.
const SECRET_LEN: usize = 32;

/// Sets the variables that `next` lacks, and returns messages for the user. An app that was built before only gets a
/// hint: it may have its secret from elsewhere, and a new one would make its sessions and encrypted data unreadable.
pub(crate) fn generate(names: &[String], previous: Option<&Release>, next: &mut Release) -> Vec<String> {
    let is_first_build =
        previous.is_none_or(|release| release.artifact_ids.is_empty() && !release.meta.contains_key(STACK));
    let mut messages = Vec::new();
    for name in names {
        if next.env.contains_key(name) {
            continue;
        }
        if is_first_build {
            next.env.insert(name.clone(), Alphanumeric.sample_string(&mut rand::rng(), SECRET_LEN));
            messages.push(format!("       {name} is set to a random value"));
        } else {
            messages
                .push(format!(" !     The app may need a secret: flynn env set {name}=\"$(openssl rand -hex 16)\""));
        }
    }
    messages
}
