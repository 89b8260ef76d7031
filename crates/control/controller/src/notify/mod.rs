//! Tells people when a problem begins, and when it is over.
//!
//! ```text
//! database, status report ─► problems ─► ledger: open problems and unsent messages ─► e-mail, webhooks
//! ```
//!
//! The controller that leads in discovery does the work. Every controller keeps channels and ledger in memory, so "the database is
//! down" can be sent too, and the ledger is saved when the database is back. A message is repeated, with the same id, only if its
//! answer is lost or its sender dies before saving.

pub(crate) mod email;
mod ledger;
mod message;
mod problems;
pub(crate) mod webhook;

pub(crate) use ledger::Ledger;
pub(crate) use problems::{cluster_report, of_apps, of_cluster};

use std::time::Duration;
use std::time::Instant;

use chrono::Utc;
use flynn_types::discoverd::CONTROLLER_SERVICE;
use flynn_types::error::with_causes;
use flynn_types::notification::{Channel, ChannelKind, Notification, NotificationSettings};
use flynn_types::report::ClusterReport;
use tracing::warn;

use crate::error::Result;
use crate::serve::Discovery;
use crate::state::ApiState;
use crate::store;
use message::Message;

const PASS_INTERVAL: Duration = Duration::from_secs(5);
/// The report asks every host and lists every job.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
const DATABASE_TIMEOUT: Duration = Duration::from_secs(5);
const SEND_TIMEOUT: Duration = Duration::from_secs(15);
/// For each channel in one pass. Slack takes one message a second.
const MAX_MESSAGES_PER_PASS: usize = 5;

struct Notifier {
    api: ApiState,
    channels: Vec<Channel>,
    settings: NotificationSettings,
    ledger: Ledger,
    /// The newest version that the database is known to have.
    saved_version: u64,
    report: Option<(Instant, Option<ClusterReport>)>,
}

/// Runs until shutdown, but finishes a message that it has begun to send.
pub(crate) async fn run(api: ApiState, discovery: Option<Discovery>) {
    // The controller of a backup, which a restore starts, has no discovery and must stay silent.
    let Some(discovery) = discovery else { return };
    let shutdown = api.shutdown.clone();
    let mut notifier = Notifier {
        api,
        channels: Vec::new(),
        settings: Default::default(),
        ledger: Ledger::default(),
        saved_version: 0,
        report: None,
    };

    while let Some(may_send) = shutdown.run_until_cancelled(notifier.look(&discovery)).await {
        if may_send {
            notifier.send_due().await;
        }
        shutdown.run_until_cancelled(tokio::time::sleep(PASS_INTERVAL)).await;
    }
}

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

/// Returns `None` while the database is down.
async fn briefly<T>(query: impl Future<Output = Result<T>>) -> Option<T> {
    let result = tokio::time::timeout(DATABASE_TIMEOUT, query).await.ok()?;
    result.inspect_err(|err| warn!(err = with_causes(err), "notifications continue without the database")).ok()
}

impl Notifier {
    /// Brings the ledger up to date. Returns whether this controller is the one to send its messages.
    async fn look(&mut self, discovery: &Discovery) -> bool {
        briefly(self.load()).await;
        if self.channels.is_empty() {
            return false;
        }
        let leader = discovery.client.leader(CONTROLLER_SERVICE).await.ok().flatten();
        if leader.is_none_or(|leader| leader.addr != discovery.instance.addr) {
            return false;
        }

        if self.report.as_ref().is_none_or(|(read_at, _)| read_at.elapsed() > REPORT_INTERVAL) {
            self.report = Some((Instant::now(), cluster_report(&self.api).await.ok()));
        }
        let report = self.report.as_ref().and_then(|(_, report)| report.as_ref());
        let observation = problems::observation(briefly(of_apps(&self.api)).await, report);
        self.ledger.update(&observation, &self.channels, Utc::now());
        self.save().await
    }

    async fn load(&mut self) -> Result<()> {
        let sql = &mut *self.api.sql().await?;
        self.channels = store::notification::channels(sql).await?;
        if self.channels.is_empty() {
            return Ok(());
        }

        self.settings = store::notification::settings(sql).await?;
        let stored = store::notification::ledger(sql).await?;
        self.saved_version = stored.version;
        if stored.version >= self.ledger.version {
            self.ledger = stored;
        }
        Ok(())
    }

    /// Returns `false` if another controller has taken over.
    async fn save(&mut self) -> bool {
        if self.ledger.version == self.saved_version {
            return true;
        }
        let saved =
            briefly(async { store::notification::save_ledger(&mut *self.api.sql().await?, &self.ledger).await }).await;
        if saved == Some(true) {
            self.saved_version = self.ledger.version;
        }
        saved != Some(false)
    }

    async fn send_due(&mut self) {
        for _ in 0..MAX_MESSAGES_PER_PASS {
            let (api, settings) = (&self.api, &self.settings);
            let mut attempts = Vec::new();
            for channel in &self.channels {
                if let Some(notification) = self.ledger.due(&channel.id, Utc::now()) {
                    attempts.push(async move {
                        (channel.id.clone(), send(api, settings, channel, &notification).await.err())
                    });
                }
            }
            let outcomes = futures_util::future::join_all(attempts).await;

            for (channel, error) in &outcomes {
                self.ledger.record_attempt(channel, error.is_none(), Utc::now());
            }
            if outcomes.is_empty() || !self.save().await || self.api.shutdown.is_cancelled() {
                return;
            }
            briefly(self.show_outcomes(outcomes)).await;
        }
    }

    async fn show_outcomes(&self, outcomes: Vec<(String, Option<String>)>) -> Result<()> {
        for (channel, error) in outcomes {
            store::notification::record_attempt(&mut *self.api.sql().await?, &channel, &error.unwrap_or_default())
                .await?;
        }
        Ok(())
    }
}
