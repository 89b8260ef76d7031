//! Sends one message to one channel.

use std::time::Duration;

use flynn_core::ApiState;
use flynn_store::Result;
use flynn_types::notification::{Channel, ChannelKind, Notification, NotificationSettings};

use crate::message::Message;
use crate::{email, webhook};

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
    let sent = tokio::time::timeout(SEND_TIMEOUT, sending)
        .await
        .unwrap_or_else(|_| Err("the server did not answer in time".to_owned()));
    sent.map_err(|reason| format!("{:.300}", reason.replace(char::is_control, " ")))
}
