//! Mails the links of invitations and resets, if the cluster has a mail server.

use flynn_core::ApiState;
use flynn_store as store;
use flynn_store::Result;
use flynn_types::access::Invitation;
use flynn_types::account::SentInvitation;

/// Any team's admin can invite any address, and the operator's mail server must not become a source of spam.
const MAX_MAILS_PER_INVITER_AND_HOUR: i64 = 100;

/// A failure is part of the result, because the inviter can still pass the link on.
pub(crate) async fn send_invitation(api: &ApiState, invitation: Invitation) -> Result<SentInvitation> {
    let mut sent = SentInvitation { invitation, ..SentInvitation::default() };
    let Invitation { email, invited_by, .. } = &sent.invitation;
    let mut sql = api.sql().await?;
    if email.is_empty() || !flynn_notifications::has_mail_server(&mut sql).await? {
        return Ok(sent);
    }

    let subject = format!("invitations by {invited_by}");
    if !store::rate_limit::admit(&mut sql, &subject, MAX_MAILS_PER_INVITER_AND_HOUR).await? {
        sent.mail_error = format!("one person's invitations get {MAX_MAILS_PER_INVITER_AND_HOUR} mails in an hour");
        return Ok(sent);
    }
    drop(sql);

    let (subject, body) = words_of(&sent.invitation, &api.config.default_route_domain);
    match flynn_notifications::send_mail(api, email, subject, body).await {
        Ok(()) => sent.is_mailed = true,
        Err(reason) => sent.mail_error = reason,
    }
    Ok(sent)
}

/// Returns the subject and the body.
fn words_of(invitation: &Invitation, cluster: &str) -> (String, String) {
    let Invitation { invited_by, role, team, app, url, .. } = invitation;
    if invitation.is_reset {
        let body = format!(
            "{invited_by} has reset your account at {cluster}. Your password, your logins and your tokens have ended.\n\n\
             Open this link to choose a new password. It works once, for seven days.\n\n{url}\n"
        );
        return (format!("Choose a new password for {cluster}"), body);
    }

    let position = match (team.as_str(), app.as_str()) {
        _ if invitation.is_admin => " as a cluster administrator".to_owned(),
        ("", "") => String::new(),
        (team, "") => format!(" as {role} of the team {team}"),
        (_, app) => format!(" as {role} of the app {app}"),
    };
    let body = format!(
        "{invited_by} has invited you to Flynn at {cluster}{position}.\n\n\
         Open this link to create your account. It works once, for seven days.\n\n{url}\n"
    );
    (format!("You are invited to {cluster}"), body)
}

/// The error is a text for the log.
pub(crate) async fn send_password_link(api: &ApiState, email: &str, url: &str) -> Result<(), String> {
    let cluster = &api.config.default_route_domain;
    let body = format!(
        "Somebody has asked for a new password for your account at {cluster}. If that was not you, ignore this message.\n\n\
         Open this link to choose the password. It works once, for an hour, and ends your logins and your tokens.\n\
         If you also use single sign-on, connect it again afterwards.\n\n{url}\n"
    );
    flynn_notifications::send_mail(api, email, format!("Choose a new password for {cluster}"), body).await
}
