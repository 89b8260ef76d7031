//! Sends job and daemon events to webhooks.

use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use flynn_http::Client;
use flynn_types::host::{ActiveJob, JobEvent, JobEventKind, JobStatus, Webhook, WebhookEvent, WebhookJob, metadata};
use flynn_types::id::JobId;
use http::Method;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::host::Host;

/// Further events are dropped while the queue is full.
const QUEUE_CAPACITY: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRIES: u32 = 2;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long delivering the shutdown event may delay the daemon's exit.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Delivers all events that are published after its creation.
pub(crate) struct WebhookDispatcher {
    host: Arc<Host>,
    events: broadcast::Receiver<Arc<JobEvent>>,
    warnings: broadcast::Receiver<JobId>,
}

impl WebhookDispatcher {
    pub(crate) fn new(host: &Arc<Host>) -> Self {
        let events = host.runner().registry.subscribe();
        let warnings = host.runner().memory_warnings.subscribe();
        Self { host: Arc::clone(host), events, warnings }
    }

    /// Delivers events until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let host = Arc::clone(&self.host);
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        enqueue(&host, &sender, daemon_event(&host, "D10", "daemon started"));
        let deliver = drain_queue(Arc::clone(&host), receiver);
        stop.run_until_cancelled(async { tokio::join!(deliver, self.collect(sender)) }).await;
        let shutdown_event = daemon_event(&host, "D11", "daemon ends");
        let _ = tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, deliver_to_all(&host, &shutdown_event)).await; // best effort
    }

    async fn collect(mut self, queue: mpsc::Sender<WebhookEvent>) {
        let id = self.host.id().as_str().to_owned();
        loop {
            let received = tokio::select! {
                event = self.events.recv() => event.map(|event| describe(&event, &id)),
                job = self.warnings.recv() => job.map(|job| self.memory_event(&job)),
            };
            match received {
                Ok(event) => enqueue(&self.host, &queue, event),
                Err(RecvError::Lagged(missed)) => warn!(missed, "webhooks missed job events that arrived too fast"),
                Err(RecvError::Closed) => return,
            }
        }
    }

    fn memory_event(&self, id: &JobId) -> WebhookEvent {
        let job = self.host.runner().registry.get(id).unwrap_or_default();
        let text = "job is about to use up its memory";
        job_event(id.as_str(), &job, self.host.id().as_str(), "H20", "warning", text)
    }
}

fn enqueue(host: &Host, queue: &mpsc::Sender<WebhookEvent>, event: WebhookEvent) {
    if !host.settings().get().webhooks.is_empty() && queue.try_send(event).is_err() {
        warn!("too many events wait for webhooks, dropping one");
    }
}

async fn drain_queue(host: Arc<Host>, mut queue: mpsc::Receiver<WebhookEvent>) {
    while let Some(event) = queue.recv().await {
        deliver_to_all(&host, &event).await;
    }
}

async fn deliver_to_all(host: &Host, event: &WebhookEvent) {
    let settings = host.settings().get();
    futures_util::future::join_all(settings.webhooks.iter().map(|webhook| deliver(webhook, event))).await;
}

async fn deliver(webhook: &Webhook, event: &WebhookEvent) {
    let client = Client::new(&webhook.url).with_timeout(TIMEOUT).with_headers(&webhook.headers);
    for attempt in 0..=RETRIES {
        let Err(err) = client.put_json(Method::POST, "", event).await else { return };
        let refused = err.status().is_some_and(|status| status < 500);
        if refused || attempt == RETRIES {
            debug!(webhook_id = webhook.id, %err, "webhook was not delivered");
            return;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn describe(event: &JobEvent, host: &str) -> WebhookEvent {
    let (code, severity, description) = match (event.event, event.job.status) {
        (JobEventKind::Create, _) => ("H10", "info", "job created"),
        (JobEventKind::Start, _) => ("H11", "info", "job started"),
        (JobEventKind::Stop, JobStatus::Crashed) if event.job.error.is_some() => {
            ("H21", "error", "job ran out of memory")
        }
        (JobEventKind::Stop, JobStatus::Crashed) => ("H13", "error", "job crashed"),
        (JobEventKind::Stop, _) => ("H12", "info", "job stopped"),
        (JobEventKind::Error, _) => ("H14", "error", "job failed"),
        (JobEventKind::Cleanup, _) => ("H15", "info", "job cleaned up"),
    };
    job_event(&event.job_id, &event.job, host, code, severity, description)
}

fn daemon_event(host: &Host, code: &str, description: &str) -> WebhookEvent {
    WebhookEvent {
        event_id: uuid::Uuid::new_v4().to_string(),
        timestamp: Utc::now().into(),
        host_id: host.id().to_string(),
        code: code.into(),
        description: description.into(),
        severity: "info".into(),
        ..WebhookEvent::default()
    }
}

/// Builds a job's event. It never includes the environment, arguments or mounts, which may hold secrets.
fn job_event(id: &str, active: &ActiveJob, host: &str, code: &str, severity: &str, description: &str) -> WebhookEvent {
    let meta = |key: &str| active.job.meta(key).to_owned();
    WebhookEvent {
        event_id: uuid::Uuid::new_v4().to_string(),
        timestamp: Utc::now().into(),
        host_id: host.to_owned(),
        code: code.into(),
        description: description.into(),
        severity: severity.into(),
        job_id: id.to_owned(),
        app_id: meta(metadata::APP),
        process_type: meta(metadata::TYPE),
        release_id: meta(metadata::RELEASE),
        metadata: active.job.metadata.clone(),
        job: Some(WebhookJob {
            id: id.to_owned(),
            host_id: active.host_id.clone(),
            internal_ip: active.internal_ip.clone(),
            status: active.status,
            created_at: active.created_at,
            started_at: active.started_at,
            ended_at: active.ended_at,
            exit_status: active.exit_status,
            error: active.error.clone(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_secret_of_a_job_reaches_a_webhook() {
        let mut job = ActiveJob { status: JobStatus::Crashed, ..ActiveJob::default() };
        job.job.config.env.insert("PASSWORD".into(), "hunter2".into());
        job.job.config.args = vec!["--key=hunter2".into()];
        let event = describe(&JobEvent { event: JobEventKind::Stop, job_id: "h-1".into(), job }, "h");
        assert_eq!(event.code, "H13");
        assert!(!serde_json::to_string(&event).unwrap().contains("hunter2"));
    }
}
