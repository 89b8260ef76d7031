//! Creates and withdraws invitations. The site for logging in accepts them.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Caller, Permission};
use flynn_core::routes::dashboard;
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::grant::Target;
use flynn_store::{Error, Result, invalid};
use flynn_types::access::{Action, Invitation, Role};
use flynn_types::account::SentInvitation;
use flynn_types::error::ApiError;
use sqlx::PgConnection;

use super::{app_access, users};
use crate::{email, mail};

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/invitations", Permission::AnyCaller, "Open invitations that the caller could have made", list)
        .post("/invitations", Permission::AnyCaller, "Create a link for joining, or for a new password", create)
        .request::<Invitation>()
        .delete("/invitations/{id}", Permission::AnyCaller, "Withdraw an invitation", delete)
}

async fn visible(sql: &mut PgConnection, caller: &Caller) -> Result<Vec<Invitation>> {
    caller.require_unlimited("invite people")?;
    let apps = caller.apps(sql, Action::Manage).await?;
    let mut invitations = store::invitation::list(sql, None).await?;
    invitations.retain(|invitation| {
        caller.role_in_team(&invitation.team) == Some(Role::Admin)
            || apps.iter().any(|owned| owned.app.name == invitation.app)
    });
    Ok(invitations)
}

async fn list(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<Invitation>>> {
    Ok(Json(visible(&mut *api.sql().await?, &caller).await?))
}

async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    Input(mut new): Input<Invitation>,
) -> Result<Json<SentInvitation>> {
    caller.require_unlimited("invite people")?;
    let mut change = api.change().await?;
    let target = target(change.sql(), &caller, &new).await?;
    if new.is_admin || new.is_reset || target.is_none() {
        caller.require_admin()?;
    }
    if !(new.is_admin && new.email.is_empty()) {
        new.email = email::normalize_email(&new.email)?;
    }

    if new.is_reset {
        // A thief of the account must not get the time until the link is used.
        users::find(change.sql(), &new.email).await?;
        store::user::revoke_credentials(change.sql(), &new.email).await?;
        store::user::set_totp_key(change.sql(), &new.email, "").await?;
    } else if store::user::find(change.sql(), &new.email).await?.is_some() {
        let text = format!("{} has an account: `flynn team add` and `flynn access add` give it roles", new.email);
        return Err(ApiError::conflict(text).into());
    }

    new.invited_by = caller.name;
    let domain = dashboard::ensure(&api, &mut change).await?;
    let secret = store::invitation::insert(change.sql(), &new, target.as_ref()).await?;
    let created = store::invitation::list(change.sql(), Some(&secret)).await?.pop().ok_or(Error::NotFound)?;
    audit::describe(describe(&created));
    change.commit().await?;

    // Browsers send no fragment, so the secret reaches no log.
    let created = Invitation { url: format!("https://{domain}/invitation#{}", secret.expose()), ..created };
    mail::send_invitation(&api, created).await.map(Json)
}

/// Only an admin of the team or app can invite to it, so no invitation is above the inviter's role.
async fn target(sql: &mut PgConnection, caller: &Caller, new: &Invitation) -> Result<Option<Target>> {
    match (new.team.as_str(), new.app.as_str()) {
        ("", "") => Ok(None),
        (team, "") => {
            caller.require_in_team(sql, Role::Admin, team).await.map_err(|err| err.naming("team", team))?;
            Ok(Some(Target::Team(team.to_owned())))
        }
        ("", app) => {
            let owned = caller.find_app(sql, Action::Manage, app).await?;
            app_access::check_is_ordinary(&owned.app)?;
            Ok(Some(Target::App(owned.id)))
        }
        _ => Err(invalid("", "an invitation is for either a team or an app")),
    }
}

fn invitee(invitation: &Invitation) -> &str {
    if invitation.email.is_empty() { "somebody" } else { &invitation.email }
}

fn describe(invitation: &Invitation) -> String {
    let email = invitee(invitation);
    if invitation.is_admin {
        format!("Invite {email} as a cluster administrator")
    } else if invitation.is_reset {
        format!("End the password, the logins and the tokens of {email}, who gets a link for a new password")
    } else if invitation.team.is_empty() && invitation.app.is_empty() {
        format!("Invite {email} without a role")
    } else {
        format!("Invite {email} with the role {}", invitation.role)
    }
}

async fn delete(State(api): State<ApiState>, caller: Caller, Path(id): Path<String>) -> Result<()> {
    let mut change = api.change().await?;
    let found = visible(change.sql(), &caller).await?.into_iter().find(|invitation| invitation.id == id);
    let invitation = found.ok_or(Error::Concealed)?;
    store::invitation::delete(change.sql(), &id).await?;
    audit::concerns_team(&invitation.team);
    audit::describe(format!("Withdraw the invitation of {}", invitee(&invitation)));
    change.commit().await
}
