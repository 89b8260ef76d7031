//! Forwards instance heartbeats from a follower to the leader in batches.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use crate::node::Node;
use crate::peer::{Heartbeat, HeartbeatOutcome, Reply, Request};

/// Heartbeats are refused while the queue is full.
const QUEUE_CAPACITY: usize = 8192;
const MAX_BATCH_SIZE: usize = 1024;
/// How long the first heartbeat of a batch waits for more.
const BATCH_WINDOW: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(1);

/// A heartbeat and the channel for its outcome. The channel is dropped if the leader does not respond.
pub(crate) struct QueuedHeartbeat {
    pub(crate) heartbeat: Heartbeat,
    pub(crate) outcome: oneshot::Sender<HeartbeatOutcome>,
}

/// Queues heartbeats for the next batch.
#[derive(Debug)]
pub(crate) struct Batcher {
    queue: mpsc::Sender<QueuedHeartbeat>,
}

impl Batcher {
    pub(crate) fn new() -> (Self, mpsc::Receiver<QueuedHeartbeat>) {
        let (queue, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (Self { queue }, receiver)
    }

    /// Forwards a heartbeat. Returns `None` if it did not reach the leader.
    pub(crate) async fn heartbeat(&self, heartbeat: Heartbeat) -> Option<HeartbeatOutcome> {
        let (outcome, receiver) = oneshot::channel();
        self.queue.try_send(QueuedHeartbeat { heartbeat, outcome }).ok()?;
        receiver.await.ok()
    }

    /// Sends what was queued, until it is cancelled.
    pub(crate) async fn run(node: Arc<Node>, mut queue: mpsc::Receiver<QueuedHeartbeat>) {
        let mut batch = Vec::new();
        while queue.recv_many(&mut batch, MAX_BATCH_SIZE).await > 0 {
            if batch.len() < MAX_BATCH_SIZE {
                tokio::time::sleep(BATCH_WINDOW).await;
                while batch.len() < MAX_BATCH_SIZE
                    && let Ok(heartbeat) = queue.try_recv()
                {
                    batch.push(heartbeat);
                }
            }
            send(&node, std::mem::take(&mut batch)).await;
        }
    }
}

async fn send(node: &Node, batch: Vec<QueuedHeartbeat>) {
    let (heartbeats, waiting): (Vec<_>, Vec<_>) = batch.into_iter().map(|q| (q.heartbeat, q.outcome)).unzip();
    let outcomes = match node.leader() {
        Some((id, _)) if node.is_self(id) => node.renew(&heartbeats),
        Some((id, addr)) => match node.call_leader(id, addr, Request::Beats(heartbeats), TIMEOUT).await {
            Ok(Reply::Beats(outcomes)) => outcomes,
            Ok(_) => return,
            Err(err) => {
                tracing::debug!(%err, "heartbeats did not reach the leader");
                return;
            }
        },
        None => return,
    };
    for (outcome, waiting) in outcomes.into_iter().zip(waiting) {
        let _ = waiting.send(outcome); // its client may have hung up
    }
}
