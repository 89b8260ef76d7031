//! Follows the controller's event streams, and periodically fetches its full state.

use std::time::Duration;

use flynn_controller_client::{Client, ClientError, FeedEvent};
use tracing::debug;

use super::Inbox;
use super::clock::Clock;
use crate::Event;

const JOB_SYNC_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const FORMATION_SYNC_INTERVAL: Duration = Duration::from_secs(60);
const SINK_AND_VOLUME_SYNC_INTERVAL: Duration = Duration::from_secs(60);

/// Follows formations and volumes, and compares everything from time to time.
pub(super) fn follow(inbox: &Inbox, client: &Client, clock: Clock) {
    let sender = inbox.clone();
    let mut formations = client.formations();
    inbox.spawn(async move {
        loop {
            let event = match formations.next().await {
                FeedEvent::Item(formation) => Event::Formation(Box::new(formation)),
                FeedEvent::Current => Event::FormationsCurrent,
            };
            sender.put(event).await;
        }
    });
    let sender = inbox.clone();
    let mut volumes = client.volumes();
    inbox.spawn(async move {
        loop {
            let event = match volumes.next().await {
                FeedEvent::Item(volume) => Event::Volume(Box::new(volume)),
                FeedEvent::Current => Event::VolumesCurrent,
            };
            sender.put(event).await;
        }
    });
    follow_sinks(inbox, client);
    spawn_periodic(inbox, JOB_SYNC_INTERVAL, client, move |sender, client| async move {
        sync_jobs(&sender, &client, clock).await
    });
    spawn_periodic(inbox, FORMATION_SYNC_INTERVAL, client, move |sender, client| async move {
        let requested_at = clock.now();
        let formations = client.active_formation_list().await?;
        sender.put(Event::ActiveFormations { requested_at, formations }).await;
        Ok(())
    });
    spawn_periodic(inbox, SINK_AND_VOLUME_SYNC_INTERVAL, client, move |sender, client| async move {
        for volume in client.volume_list().await? {
            sender.put(Event::Volume(Box::new(volume))).await;
        }
        sender.put(Event::Sinks(client.sink_list().await?)).await;
        Ok(())
    });
}

/// Sends the initial list as one event, because surplus sinks can only be found from a complete list.
fn follow_sinks(inbox: &Inbox, client: &Client) {
    let sender = inbox.clone();
    let mut sinks = client.sinks();
    inbox.spawn(async move {
        let mut first = Some(Vec::new());
        loop {
            match (sinks.next().await, &mut first) {
                (FeedEvent::Item(sink), Some(list)) => list.push(sink),
                (FeedEvent::Item(sink), None) => sender.put(Event::Sink(sink)).await,
                (FeedEvent::Current, list) => {
                    if let Some(list) = list.take() {
                        sender.put(Event::Sinks(list)).await;
                    }
                }
            }
        }
    });
}

/// Runs `work` now and then periodically. Retries a failure soon, because a scheduler may start before its controller.
fn spawn_periodic<F>(
    inbox: &Inbox,
    interval: Duration,
    client: &Client,
    work: impl Fn(Inbox, Client) -> F + Send + 'static,
) where
    F: Future<Output = Result<(), ClientError>> + Send,
{
    let sender = inbox.clone();
    let client = client.clone();
    inbox.spawn(async move {
        loop {
            let interval = match work(sender.clone(), client.clone()).await {
                Ok(()) => interval,
                Err(err) => {
                    debug!(%err, "cannot sync with the controller");
                    RETRY_DELAY
                }
            };
            tokio::time::sleep(interval).await;
        }
    });
}

async fn sync_jobs(sender: &Inbox, client: &Client, clock: Clock) -> Result<(), ClientError> {
    let requested_at = clock.now();
    // An older controller, during an update, has no such list.
    if let Some(jobs) = client.active_jobs().await? {
        sender.put(Event::ActiveJobs { requested_at, jobs }).await;
    }
    Ok(())
}
