//! Sends one message to one channel.

use std::time::Duration;

use flynn_core::ApiState;
use flynn_store::{Error, Result};
use flynn_types::notification::{Channel, ChannelKind, Notification, NotificationSettings};
use sqlx::PgConnection;
use uuid::Uuid;

use crate::message::Message;
use crate::{email, queries, webhook};

/// All channels wait for the slowest one before their next message.
const SEND_TIMEOUT: Duration = Duration::from_secs(15);

/// Delivers one message. The error is a text for the channel's owner.
pub(crate) async fn send(
    api: &ApiState,
    settings: &NotificationSettings,
    channel: &Channel,
    notification: &Notification,
) -> Result<(), String> {
    let message = Message::of(notification, &api.config.default_route_domain);
    let sending = async {
        match channel.kind {
            ChannelKind::Email => email::send(settings, &channel.target, &notification.id, &message).await,
            _ => webhook::send(api, settings, channel, notification, &message).await,
        }
    };
    bounded(sending).await
}

pub async fn has_mail_server(sql: &mut PgConnection) -> Result<bool> {
    Ok(!queries::settings(sql).await?.smtp_url.is_empty())
}

/// Sends a mail that is no notification, such as an invitation. The error is a text for people.
pub async fn send_mail(api: &ApiState, to: &str, subject: String, body: String) -> Result<(), String> {
    let settings = async { queries::settings(&mut *api.sql().await?).await }.await.map_err(Error::message)?;
    bounded(email::send(&settings, to, &Uuid::new_v4().to_string(), &Message { subject, body })).await
}

/// Limits the time of a delivery, and the length of its error.
async fn bounded(sending: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let sent = tokio::time::timeout(SEND_TIMEOUT, sending)
        .await
        .unwrap_or_else(|_| Err("the server did not answer in time".to_owned()));
    sent.map_err(|reason| format!("{:.300}", reason.replace(char::is_control, " ")))
}
