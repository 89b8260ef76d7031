//! Claims operations, and carries out their steps for as long as it holds their leases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use flynn_tasks::Backoff;
use flynn_types::operation::{Operation, OperationState};
use parking_lot::Mutex;
use sqlx::{PgPool, Row as _};
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, info, info_span, warn};
use uuid::Uuid;

use crate::kind::{Attempt, Kind, Progress, StepError, without_details};
use crate::record::Record;
use crate::table;

/// Each operation may stream a database through this controller. Further ones wait, or go to another controller.
/// An operation that has begun, or was cancelled, never waits: its app may be stopped.
const MAX_CONCURRENT_OPERATIONS: usize = 8;
/// After so long without a runner, as after the rollback of an update, nobody expects an operation to stop their app any more.
const MAX_IDLE_DURATION: Duration = Duration::from_secs(3600);
/// A controller that shuts down does not wait longer for the database. Its leases then expire by themselves.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// How long an operation waits for a controller that has died. Its app may be stopped meanwhile.
    pub lease_duration: Duration,
    /// Also says how soon a runner notices a cancellation, and how old the stored progress is.
    pub renewal_interval: Duration,
    /// The pause after a step's first transient failure. It doubles up to `max_retry_delay`.
    pub retry_delay: Duration,
    pub max_retry_delay: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            lease_duration: Duration::from_secs(10),
            renewal_interval: Duration::from_secs(1),
            retry_delay: Duration::from_secs(2),
            max_retry_delay: Duration::from_secs(30),
        }
    }
}

/// One controller's share of the operations. Dropping it stops them as a crash would.
pub struct Runner {
    pool: PgPool,
    kinds: BTreeMap<&'static str, Arc<dyn Kind>>,
    timing: Timing,
    running: Mutex<BTreeMap<Uuid, AbortHandle>>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

impl Runner {
    /// After `shutdown`, the `tasks` hand their operations over to other controllers, and end.
    pub fn new(
        pool: PgPool,
        kinds: Vec<Arc<dyn Kind>>,
        timing: Timing,
        tasks: TaskTracker,
        shutdown: CancellationToken,
    ) -> Self {
        let kinds = kinds.into_iter().map(|kind| (kind.name(), kind)).collect();
        Self { pool, kinds, timing, running: Mutex::default(), tasks, shutdown }
    }

    /// Claims the operations that no controller holds, and continues them in the background.
    ///
    /// Call this after starting an operation, and every few seconds for those of a controller that has died.
    pub async fn claim_due(&self) -> sqlx::Result<()> {
        while !self.shutdown.is_cancelled() {
            let Some(lease) = self.claim_one().await? else { break };
            let id = lease.id;
            let work = lease.hold(self.shutdown.clone()).instrument(info_span!("operation", %id));
            self.running.lock().insert(id, self.tasks.spawn(work).abort_handle());
        }
        Ok(())
    }

    async fn claim_one(&self) -> sqlx::Result<Option<Lease>> {
        // Our own leases expire too while the database fails over. Claiming such an operation would restart its step.
        let own = self.running_ids();
        let has_room = own.len() < MAX_CONCURRENT_OPERATIONS;

        let row = sqlx::query(
            "WITH due AS (
               SELECT operation_id, leased_until < now() - make_interval(secs => $3) AS was_idle FROM operations
               WHERE ended_at IS NULL AND leased_until <= now() AND kind = ANY($1) AND operation_id <> ALL($2)
                 AND ($6 OR term > 0 OR state = 'undoing')
               ORDER BY created_at LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED)
             UPDATE operations o SET term = term + 1, leased_until = now() + make_interval(secs => $4),
               state = CASE WHEN was_idle AND state = 'running' AND NOT is_irreversible THEN 'undoing' ELSE state END,
               error = CASE WHEN was_idle AND state = 'running' AND NOT is_irreversible THEN $5 ELSE error END
             FROM due WHERE o.operation_id = due.operation_id RETURNING o.operation_id, app_id, kind, term",
        )
        .bind(self.kinds.keys().copied().collect::<Vec<_>>())
        .bind(own)
        .bind(MAX_IDLE_DURATION.as_secs_f64())
        .bind(self.timing.lease_duration.as_secs_f64())
        .bind("no controller has worked on the operation for an hour")
        .bind(has_room)
        .fetch_optional(&mut *flynn_database::acquire(&self.pool).await?)
        .await?;

        let Some(row) = row else { return Ok(None) };
        Ok(Some(Lease {
            pool: self.pool.clone(),
            kind: Arc::clone(&self.kinds[row.try_get::<&str, _>("kind")?]),
            timing: self.timing,
            id: row.try_get("operation_id")?,
            app_id: row.try_get("app_id")?,
            term: row.try_get("term")?,
            progress: Progress::default(),
            turned_around: CancellationToken::new(),
        }))
    }

    fn running_ids(&self) -> Vec<Uuid> {
        let mut running = self.running.lock();
        running.retain(|_, task| !task.is_finished());
        running.keys().copied().collect()
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        if !self.shutdown.is_cancelled() {
            self.running.get_mut().values().for_each(AbortHandle::abort);
        }
    }
}

/// The right to work on one operation.
struct Lease {
    pool: PgPool,
    kind: Arc<dyn Kind>,
    timing: Timing,
    id: Uuid,
    app_id: Uuid,
    term: i64,
    progress: Progress,
    /// Interrupts the running step once the operation is to be undone.
    turned_around: CancellationToken,
}

impl Lease {
    async fn hold(self, shutdown: CancellationToken) {
        tokio::select! {
            result = self.work() => {
                if let Err(err) = result {
                    warn!(%err, "cannot record a step: the operation continues when its lease has expired");
                }
            }
            () = self.renew_until_lost() => info!("another controller continues the operation"),
            () = shutdown.cancelled() => {}
        }

        if shutdown.is_cancelled() {
            let _ = tokio::time::timeout(RELEASE_TIMEOUT, self.release()).await; // it expires in any case
        }
    }

    /// Returns when the operation has ended, or belongs to another controller.
    async fn work(&self) -> sqlx::Result<()> {
        let mut backoff = Backoff::new(self.timing.retry_delay, self.timing.max_retry_delay);
        loop {
            let Some((record, position)) = self.update(Record::begin_attempt).await? else { return Ok(()) };
            let Some(position) = position else {
                report_end(&record.operation);
                return Ok(());
            };

            let attempt = self.attempt(record, position);
            let outcome = self.carry_out(&attempt).await;
            self.progress.reset();
            if let Err(err) = &outcome {
                warn!(step = attempt.step, state = %attempt.direction, %err, "a step has failed");
            }

            let is_transient = matches!(outcome, Err(StepError::Transient(_)));
            let Some((record, ())) = self.update(|record| record.end_attempt(position, outcome)).await? else {
                return Ok(());
            };
            if !is_transient || record.operation.state != attempt.direction {
                backoff.reset();
            } else if attempt.direction == OperationState::Running {
                self.turned_around.run_until_cancelled(tokio::time::sleep(backoff.pause())).await;
            } else {
                tokio::time::sleep(backoff.pause()).await;
            }
        }
    }

    fn attempt(&self, mut record: Record, position: usize) -> Attempt {
        Attempt {
            operation_id: self.id,
            app_id: self.app_id,
            author: record.operation.author,
            step: record.operation.steps.swap_remove(position).name,
            progress: self.progress.clone(),
            data: record.data,
            term: self.term,
            direction: record.operation.state,
        }
    }

    async fn carry_out(&self, attempt: &Attempt) -> Result<(), StepError> {
        if attempt.direction == OperationState::Undoing {
            return self.kind.undo(attempt).await;
        }
        // The outcome of an interrupted step does not matter, because the step is undone next.
        self.turned_around.run_until_cancelled(self.kind.run(attempt)).await.unwrap_or(Ok(()))
    }

    /// Changes the operation in a transaction. Returns `None` if another controller has claimed it.
    async fn update<T>(&self, change: impl FnOnce(&mut Record) -> T) -> sqlx::Result<Option<(Record, T)>> {
        let mut transaction = flynn_database::begin(&self.pool).await?;
        let record = table::lock(&mut transaction, self.id).await?;
        let Some(mut record) = record.filter(|record| record.term == self.term) else { return Ok(None) };

        let output = change(&mut record);
        table::update(&mut transaction, self.id, &record).await?;
        transaction.commit().await?;
        Ok(Some((record, output)))
    }

    /// Keeps trying while the database is away, so that a long step can survive a failover. The term makes that safe.
    async fn renew_until_lost(&self) {
        loop {
            tokio::time::sleep(self.timing.renewal_interval).await;
            match self.renew().await {
                Ok(None) => return,
                Ok(Some(state)) if state == OperationState::Undoing.as_str() => self.turned_around.cancel(),
                Ok(Some(_)) => {}
                Err(err) => warn!(%err, "cannot renew the lease of the operation"),
            }
        }
    }

    /// Returns the operation's state, or `None` if another controller has claimed it.
    async fn renew(&self) -> sqlx::Result<Option<String>> {
        let sql = &mut *flynn_database::acquire(&self.pool).await?;
        let update = sqlx::query_scalar(
            "UPDATE operations SET leased_until = now() + make_interval(secs => $3),
               progress_bytes = CASE WHEN ended_at IS NULL THEN $4 ELSE 0 END
             WHERE operation_id = $1 AND term = $2 RETURNING state",
        );
        let update = update.bind(self.id).bind(self.term).bind(self.timing.lease_duration.as_secs_f64());
        update.bind(self.progress.bytes()).fetch_optional(sql).await
    }

    async fn release(&self) -> sqlx::Result<()> {
        let sql = &mut *flynn_database::acquire(&self.pool).await?;
        // The new term keeps a renewal that is still on its way from extending the lease again.
        let update = sqlx::query(
            "UPDATE operations SET leased_until = now(), term = term + 1 WHERE operation_id = $1 AND term = $2",
        );
        update.bind(self.id).bind(self.term).execute(sql).await.map(drop)
    }
}

/// Writes to the app's log too, because no client may be following.
fn report_end(operation: &Operation) {
    let Operation { id, description, state, error, .. } = operation;
    info!(%state, error, "the operation has ended");

    let outcome = match state {
        // The text says "cancelled by" and the name.
        OperationState::Cancelled => without_details(error).to_owned(),
        _ if error.is_empty() => state.to_string(),
        _ => format!("{state}: {}", without_details(error)),
    };
    flynn_app_log::write(&operation.app, format!("operation {id} ({description}) {outcome}"));
}
