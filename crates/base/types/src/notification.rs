//! Problems, and the channels by which people hear of them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::named::named;
use crate::time::GoTime;

named! {
    /// A kind of problem.
    Topic {
        #[default]
        DeployFailed = "deploy-failed",
        AppCrashing = "app-crashing",
        ScheduleFailed = "schedule-failed",
        DiskFilling = "disk-filling",
        CertificateEnding = "certificate-ending",
        NoBackup = "no-backup",
        HostDown = "host-down",
        DatabaseDown = "database-down",
    }
}

/// Something that needs a person's attention. Its topic and its subject identify it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Problem {
    pub topic: Topic,
    /// The id of the app, schedule or host, or the domain.
    pub subject: String,
    /// The app's name; empty for a problem of the cluster.
    pub app: String,
    pub team: String,
    pub title: String,
    /// The cause, or the remedy.
    pub detail: String,
}

named! {
    /// The way in which a channel delivers messages.
    ChannelKind {
        #[default]
        Email = "email",
        Webhook = "webhook",
        Slack = "slack",
        Discord = "discord",
    }
}

/// A receiver of notifications to add.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewChannel {
    pub kind: ChannelKind,
    /// An e-mail address or a URL.
    pub target: String,
    /// The channel hears of this team's apps. Without a team, it hears of all apps and of the cluster itself.
    pub team: String,
    /// Empty for all.
    pub topics: Vec<Topic>,
}

/// A receiver of notifications.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Channel {
    pub id: String,
    pub kind: ChannelKind,
    /// The e-mail address, or the server of the URL. The rest of a URL is often a secret.
    pub target: String,
    pub team: String,
    pub topics: Vec<Topic>,
    /// Signs the requests of a webhook. Only the response that creates the channel has it.
    pub secret: String,
    pub last_attempt_at: Option<GoTime>,
    /// Empty if the last attempt succeeded.
    pub last_error: String,
}

/// The cluster's settings for all channels.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NotificationSettings {
    /// `smtps://HOST`, `smtp://HOST:587` with STARTTLS, or `smtp://HOST:25?tls=off`. Empty turns e-mail off.
    pub smtp_url: String,
    pub smtp_user: String,
    /// Responses have `[hidden]` here. Send that back to keep the password.
    pub smtp_password: String,
    /// The sender's address.
    pub mail_from: String,
    /// Certificate authorities in PEM format, which are trusted for the mail server in addition to the public ones.
    pub smtp_ca_certificate: String,
    /// Private networks that webhooks may reach, such as `10.1.0.0/16`.
    pub allowed_networks: Vec<String>,
}

named! {
    /// The occasion of a notification.
    Occasion {
        #[default]
        Began = "problem.began",
        Ended = "problem.ended",
        Test = "test",
    }
}

/// One message, and the body of a webhook's request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Notification {
    /// Stays the same when a delivery is repeated.
    pub id: String,
    #[serde(rename = "type")]
    pub occasion: Occasion,
    pub timestamp: GoTime,
    #[serde(rename = "data")]
    pub problem: Problem,
}
