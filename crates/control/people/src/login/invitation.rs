//! A person accepts an invitation.

use axum::Json;
use axum::extract::State;
use flynn_core::{ApiState, audit};
use flynn_store as store;
use flynn_store::grant::Target;
use flynn_store::{Error, Result};
use flynn_types::access::{AuditKind, Invitation};
use flynn_types::error::ApiError;
use flynn_types::secret::Secret;
use serde::Deserialize;
use sqlx::PgConnection;

use super::cookies::NewCookies;
use super::request::record;
use super::{password, session};
use crate::email::normalize_email;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Form {
    secret: Secret,
    email: String,
    name: String,
    password: Secret,
}

fn not_open() -> Error {
    ApiError::object_not_found("this link was used, was withdrawn or has expired: ask for a new one").into()
}

async fn find(api: &ApiState, secret: &Secret) -> Result<Invitation> {
    store::invitation::list(&mut *api.sql().await?, Some(secret)).await?.pop().ok_or_else(not_open)
}

pub(super) async fn read(State(api): State<ApiState>, Json(form): Json<Form>) -> Result<Json<Invitation>> {
    find(&api, &form.secret).await.map(Json)
}

pub(super) async fn accept(State(api): State<ApiState>, Json(form): Json<Form>) -> Result<NewCookies> {
    let invitation = find(&api, &form.secret).await?;
    let email = normalize_email(if invitation.email.is_empty() { &form.email } else { &invitation.email })?;
    let hash = password::hash(form.password).await?;

    let mut change = api.change().await?;
    let sql = change.sql();
    if !invitation.is_reset && !store::user::insert(sql, &email, &form.name, &invitation.invited_by).await? {
        // The inviter knows the link too, so it must not open an existing account.
        return Err(ApiError::conflict(format!("{email} has an account: log in, and ask for the role")).into());
    }
    redeem(sql, &invitation, &email).await?;

    // The link of an earlier release has ended nothing yet.
    if invitation.is_reset {
        store::user::revoke_credentials(sql, &email).await?;
        store::user::set_totp_key(sql, &email, "").await?;
    }
    store::user::set_password(sql, &email, &hash).await?;

    let new_cookies = session::begin(sql, &email, false).await?;
    record(AuditKind::Login, &email, &format!("Set a password by a link from {}", invitation.invited_by));
    change.commit().await?;
    Ok(new_cookies)
}

/// Uses the invitation up, and gives the person its role.
pub(super) async fn redeem(sql: &mut PgConnection, invitation: &Invitation, email: &str) -> Result<()> {
    if !store::invitation::delete(sql, &invitation.id).await? {
        return Err(not_open());
    }
    if invitation.is_admin {
        store::invitation::delete_bootstrap_link(sql).await?;
        store::user::set_admin(sql, email, true).await?;
    }

    let target = if !invitation.team.is_empty() {
        audit::concerns_team(&invitation.team);
        Target::Team(invitation.team.clone())
    } else if !invitation.app.is_empty() {
        let owned = store::access::find(sql, &invitation.app).await?;
        audit::concerns_app(&owned, false);
        Target::App(owned.id)
    } else {
        return Ok(());
    };

    // An invitation lowers no role, and a role that comes from a group should go on following that group.
    if store::grant::role_in(sql, email, &target).await? < Some(invitation.role) {
        store::grant::set(sql, email, &target, Some(invitation.role)).await?;
    }
    Ok(())
}
