//! The SSH keys of git servers. A receiver reports the key that it has seen first, and refuses any other from then on.

use aws_lc_rs::digest;
use axum::Json;
use axum::extract::State;
use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::{HasUuid as _, Result, invalid};
use flynn_types::access::Action;
use flynn_types::source::HostKey;

/// A repository's submodules may be on further servers.
const MAX_KEYS_PER_APP: usize = 100;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/host-keys", Permission::App(Action::Read), "The SSH keys of an app's git servers", list)
        .post(
            "/apps/{app}/host-keys",
            Permission::App(Action::Deploy),
            "Remember the SSH key of a server, unless it has one; returns the remembered key",
            add,
        )
        .request::<HostKey>()
        .delete("/apps/{app}/host-keys", Permission::App(Action::Deploy), "Forget the SSH keys of git servers", forget)
}

fn with_fingerprint(key: HostKey) -> HostKey {
    let hash = digest::digest(&digest::SHA256, &BASE64_STANDARD.decode(&key.public).unwrap_or_default());
    HostKey { fingerprint: format!("SHA256:{}", BASE64_STANDARD_NO_PAD.encode(hash)), ..key }
}

async fn list(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<HostKey>>> {
    let keys = store::host_key::of_app(&mut *api.sql().await?, app.uuid()?).await?;
    Ok(Json(keys.into_iter().map(with_fingerprint).collect()))
}

async fn add(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Input(key): Input<HostKey>,
) -> Result<Json<HostKey>> {
    // The three parts become a line of a `known_hosts` file, in which other characters have a meaning.
    let is_word =
        |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._:[]@".contains(c));
    let is_valid = is_word(&key.host) && !key.host.starts_with('@') && is_word(&key.algorithm);
    if !is_valid || !BASE64_STANDARD.decode(&key.public).is_ok_and(|bytes| !bytes.is_empty()) {
        return Err(invalid("", "a host key has the three parts of a line that ssh-keyscan prints"));
    }

    let mut change = api.change().await?;
    let app_id = store::app::lock(change.sql(), &app.id).await?.uuid()?;
    store::host_key::insert(change.sql(), app_id, &key).await?;
    let keys = store::host_key::of_app(change.sql(), app_id).await?;
    if keys.len() > MAX_KEYS_PER_APP {
        let text =
            format!("an app may know {MAX_KEYS_PER_APP} git servers: `flynn repository forget-hosts` forgets them");
        return Err(invalid("", text));
    }

    let stored = with_fingerprint(keys.into_iter().find(|stored| stored.host == key.host).unwrap_or(key));
    audit::describe(format!("Remember the SSH key {} of {}", stored.fingerprint, stored.host));
    change.commit().await?;
    Ok(Json(stored))
}

async fn forget(State(api): State<ApiState>, caller: Caller, Authorized(app): Authorized) -> Result<()> {
    caller.require_unlimited("forget the keys of git servers")?;
    let mut change = api.change().await?;
    store::host_key::delete_all(change.sql(), app.uuid()?).await?;
    change.commit().await
}
