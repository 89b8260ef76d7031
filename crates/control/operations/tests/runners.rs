//! Runs operations against a real PostgreSQL, with runners that die, stall and compete.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use flynn_operations::{Attempt, Kind, NewOperation, RequestError, Runner, StepError, Timing};
use flynn_test_postgres::Database;
use flynn_test_support::timeout::seconds;
use flynn_test_support::wait;
use flynn_types::operation::{Operation, OperationState, StepState};
use parking_lot::Mutex;
use sqlx::{Connection as _, PgConnection, PgPool};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

const APP: Uuid = Uuid::from_u128(1);
const OTHER_APP: Uuid = Uuid::from_u128(2);
const STEPS: [&str; 3] = ["stop", "copy", "start"];

/// A lease never expires by itself in these tests, however slow the machine is.
const TIMING: Timing = Timing {
    lease_duration: Duration::from_secs(3600),
    renewal_interval: Duration::from_millis(10),
    retry_delay: Duration::from_millis(1),
    max_retry_delay: Duration::from_millis(1),
};

const SCHEMA: &str = concat!(
    "CREATE TABLE apps (app_id uuid PRIMARY KEY);
     INSERT INTO apps VALUES ('00000000-0000-0000-0000-000000000001');
     CREATE TABLE effects (position serial, action text);",
    include_str!("../../store/migrations/1090_operations.sql")
);

#[derive(Clone)]
enum Fault {
    /// Waits for `resume` before the action commits.
    PauseBefore,
    /// Never returns after the action has committed.
    HangAfter,
    Fail(StepError),
}

/// Commits a row of `effects` for each action, such as `copy` or `undo copy`, unless an earlier attempt has done so.
struct Script {
    pool: PgPool,
    faults: BTreeMap<&'static str, Fault>,
    /// The step that makes the operation irreversible.
    switching_step: Option<&'static str>,
    reached_fault: Notify,
    resume: Notify,
    outcomes: Mutex<Vec<Result<(), StepError>>>,
}

impl Script {
    async fn act(&self, attempt: &Attempt, action: String) -> Result<(), StepError> {
        let fault = self.faults.get(&*action);
        match fault {
            Some(Fault::Fail(err)) => return Err(err.clone()),
            Some(Fault::PauseBefore) => {
                attempt.progress.add(1000);
                self.reached_fault.notify_one();
                self.resume.notified().await;
            }
            _ => {}
        }

        let outcome = self.commit(attempt, action).await;
        self.outcomes.lock().push(outcome.clone());
        if let Some(Fault::HangAfter) = fault {
            self.reached_fault.notify_one();
            std::future::pending::<()>().await;
        }
        outcome
    }

    async fn commit(&self, attempt: &Attempt, action: String) -> Result<(), StepError> {
        let mut done: Vec<String> = attempt.data()?;
        if done.contains(&action) {
            return Ok(());
        }

        let mut transaction = flynn_database::begin(&self.pool).await.unwrap();
        sqlx::query("INSERT INTO effects (action) VALUES ($1)").bind(&action).execute(&mut *transaction).await.unwrap();
        if self.switching_step == Some(&action) {
            let result = BTreeMap::from([("resource", "new")]);
            attempt.make_irreversible(&mut transaction, &result, &["The old copy stays.".to_owned()]).await?;
        }
        done.push(action);
        attempt.save(&mut transaction, &done).await?;
        transaction.commit().await.unwrap();
        Ok(())
    }
}

#[async_trait]
impl Kind for Script {
    fn name(&self) -> &'static str {
        "script"
    }

    async fn run(&self, attempt: &Attempt) -> Result<(), StepError> {
        self.act(attempt, attempt.step.clone()).await
    }

    async fn undo(&self, attempt: &Attempt) -> Result<(), StepError> {
        self.act(attempt, format!("undo {}", attempt.step)).await
    }
}

struct Controller {
    runner: Runner,
    script: Arc<Script>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

impl Controller {
    async fn wait_for_fault(&self) {
        within_timeout(self.script.reached_fault.notified()).await;
    }

    async fn wait_until_idle(&self) {
        self.tasks.close();
        within_timeout(self.tasks.wait()).await;
    }
}

async fn within_timeout<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(seconds(30), work).await.expect("it ends in time")
}

struct Cluster {
    pool: PgPool,
    timing: Timing,
    switching_step: Option<&'static str>,
    _database: Database,
}

impl Cluster {
    async fn new() -> Self {
        let database = Database::empty().await;
        let mut connection = PgConnection::connect_with(&database.options()).await.unwrap();
        sqlx::raw_sql(SCHEMA).execute(&mut connection).await.unwrap();
        let pool = flynn_database::pool(database.options(), "test");
        Self { pool, timing: TIMING, switching_step: None, _database: database }
    }

    async fn execute(&self, statement: &'static str) {
        sqlx::raw_sql(statement).execute(&self.pool).await.unwrap();
    }

    async fn try_start(&self, kind: &'static str, objects: &[Uuid]) -> Result<Uuid, RequestError> {
        let new = NewOperation {
            kind,
            app_id: APP,
            objects: objects.to_vec(),
            description: "Move postgres".into(),
            author: "ada".into(),
            steps: STEPS.iter().map(|name| ((*name).to_owned(), name.to_uppercase())).collect(),
            data: serde_json::json!([]),
        };
        let mut transaction = self.pool.begin().await?;
        let operation = flynn_operations::start(&mut transaction, new).await?;
        transaction.commit().await?;
        Ok(operation.id.parse().unwrap())
    }

    async fn start(&self) -> Uuid {
        self.try_start("script", &[APP]).await.unwrap()
    }

    async fn cancel(&self, id: Uuid) -> Result<Operation, RequestError> {
        let mut transaction = self.pool.begin().await?;
        let operation = flynn_operations::cancel(&mut transaction, APP, id, "bob").await?;
        transaction.commit().await?;
        Ok(operation)
    }

    /// Starts a controller, which claims what is due.
    async fn controller(&self, faults: &[(&'static str, Fault)]) -> Controller {
        let script = Arc::new(Script {
            pool: self.pool.clone(),
            faults: faults.iter().cloned().collect(),
            switching_step: self.switching_step,
            reached_fault: Notify::new(),
            resume: Notify::new(),
            outcomes: Mutex::default(),
        });
        let (tasks, shutdown) = (TaskTracker::new(), CancellationToken::new());
        let runner = Runner::new(self.pool.clone(), vec![script.clone()], self.timing, tasks.clone(), shutdown.clone());
        runner.claim_due().await.unwrap();
        Controller { runner, script, tasks, shutdown }
    }

    async fn kill(&self, Controller { runner, tasks, .. }: Controller) {
        drop(runner);
        tasks.close();
        within_timeout(tasks.wait()).await;

        // The new term stops a renewal that the dead controller has sent, and that the server has not executed yet.
        self.execute("UPDATE operations SET leased_until = now(), term = term + 1").await;
    }

    async fn get(&self, id: Uuid) -> Operation {
        flynn_operations::find(&mut self.pool.acquire().await.unwrap(), APP, id).await.unwrap()
    }

    async fn wait_until(&self, id: Uuid, condition: impl Fn(&Operation) -> bool) -> Operation {
        wait::until("the operation has come that far", seconds(30), async || {
            let operation = self.get(id).await;
            if condition(&operation) { Ok(operation) } else { Err(operation) }
        })
        .await
    }

    async fn wait_until_ended(&self, id: Uuid) -> Operation {
        self.wait_until(id, |operation| operation.state.has_ended()).await
    }

    /// Lets a new controller with these faults take the operation to its end.
    async fn finish(&self, id: Uuid, faults: &[(&'static str, Fault)]) -> Operation {
        let controller = self.controller(faults).await;
        // A claim skips the row while a statement of an earlier controller still has it locked.
        wait::until("the operation has ended", seconds(30), async || {
            let has_ended = self.get(id).await.state.has_ended();
            if !has_ended {
                controller.runner.claim_due().await.unwrap();
            }
            has_ended
        })
        .await;
        controller.wait_until_idle().await;
        self.get(id).await
    }

    /// Returns the committed actions, and forgets them.
    async fn take_effects(&self) -> String {
        let take = "WITH taken AS (DELETE FROM effects RETURNING *) SELECT action FROM taken ORDER BY position";
        sqlx::query_scalar::<_, String>(take).fetch_all(&self.pool).await.unwrap().join(", ")
    }
}

fn permanent(reason: &str) -> Fault {
    Fault::Fail(StepError::Permanent(reason.to_owned()))
}

fn step_states(operation: &Operation) -> Vec<StepState> {
    operation.steps.iter().map(|step| step.state).collect()
}

#[tokio::test]
async fn another_controller_finishes_after_a_crash_before_or_after_any_commit() {
    let mut cluster = Cluster::new().await;
    cluster.switching_step = Some("copy");
    for step in STEPS {
        for fault in [Fault::PauseBefore, Fault::HangAfter] {
            let id = cluster.start().await;
            let first = cluster.controller(&[(step, fault)]).await;
            first.wait_for_fault().await;
            cluster.kill(first).await;

            let operation = cluster.finish(id, &[]).await;

            assert_eq!((operation.state, &*operation.result["resource"]), (OperationState::Succeeded, "new"));
            assert_eq!(step_states(&operation), [StepState::Done; 3]);
            assert_eq!(cluster.take_effects().await, "stop, copy, start", "after a crash in {step}");
        }
    }
}

#[tokio::test]
async fn a_failure_undoes_the_begun_steps_in_reverse_also_across_a_crash() {
    let cluster = Cluster::new().await;
    for action in ["undo copy", "undo stop"] {
        for fault in [Fault::PauseBefore, Fault::HangAfter] {
            let id = cluster.start().await;
            let first = cluster.controller(&[("copy", permanent("the disk is full")), (action, fault)]).await;
            first.wait_for_fault().await;
            cluster.kill(first).await;

            let operation = cluster.finish(id, &[]).await;

            assert_eq!((operation.state, &*operation.error), (OperationState::Failed, "the disk is full"));
            assert_eq!(step_states(&operation), [StepState::Undone, StepState::Undone, StepState::Pending]);
            assert_eq!(cluster.take_effects().await, "stop, undo copy, undo stop");
        }
    }
}

#[tokio::test]
async fn a_step_that_cannot_be_undone_is_reported_and_the_earlier_ones_are_undone() {
    let cluster = Cluster::new().await;
    let id = cluster.start().await;

    let operation = cluster.finish(id, &[("copy", permanent("full")), ("undo copy", permanent("zero \0 byte"))]).await;

    assert_eq!(operation.messages, [r#"Cannot undo the step "COPY": zero   byte"#]);
    assert_eq!(cluster.take_effects().await, "stop, undo stop");
}

#[tokio::test]
async fn a_step_that_keeps_failing_transiently_is_given_up() {
    let cluster = Cluster::new().await;
    let id = cluster.start().await;

    let operation = cluster.finish(id, &[("copy", Fault::Fail(StepError::Transient("no answer".into())))]).await;

    assert_eq!((operation.state, &*operation.error), (OperationState::Failed, "a step has failed 6 times: no answer"));
    assert_eq!(cluster.take_effects().await, "stop, undo copy, undo stop");
}

#[tokio::test]
async fn a_cancellation_interrupts_the_running_step() {
    let cluster = Cluster::new().await;
    let id = cluster.start().await;
    let _controller = cluster.controller(&[("copy", Fault::PauseBefore)]).await;
    let copying = cluster.wait_until(id, |operation| operation.progress_bytes == 1000).await;
    assert!(copying.can_cancel && copying.current_step().unwrap().name == "copy", "{copying:?}");

    cluster.cancel(id).await.unwrap();

    let operation = cluster.wait_until_ended(id).await;
    assert_eq!((operation.state, &*operation.error), (OperationState::Cancelled, "cancelled by bob"));
    assert_eq!(cluster.take_effects().await, "stop, undo copy, undo stop");
    assert_eq!(cluster.cancel(id).await.unwrap(), operation, "a second cancellation changes nothing");
}

#[tokio::test]
async fn an_operation_that_is_cancelled_before_its_first_step_does_nothing() {
    let cluster = Cluster::new().await;
    let id = cluster.start().await;

    cluster.cancel(id).await.unwrap();

    assert_eq!(cluster.finish(id, &[]).await.state, OperationState::Cancelled);
    assert_eq!(cluster.take_effects().await, "");
}

#[tokio::test]
async fn a_step_cannot_switch_after_a_cancellation_that_its_runner_has_not_noticed() {
    let mut cluster = Cluster::new().await;
    cluster.switching_step = Some("copy");
    cluster.timing.renewal_interval = TIMING.lease_duration;
    let id = cluster.start().await;
    let controller = cluster.controller(&[("copy", Fault::PauseBefore)]).await;
    controller.wait_for_fault().await;

    cluster.cancel(id).await.unwrap();
    controller.script.resume.notify_one();

    let operation = cluster.wait_until_ended(id).await;
    assert_eq!((operation.state, operation.result.len()), (OperationState::Cancelled, 0));
    assert_eq!(cluster.take_effects().await, "stop, undo copy, undo stop");
}

#[tokio::test]
async fn an_irreversible_operation_is_neither_cancelled_nor_undone() {
    let mut cluster = Cluster::new().await;
    cluster.switching_step = Some("copy");
    let id = cluster.start().await;
    let first = cluster.controller(&[("copy", Fault::HangAfter)]).await;
    first.wait_for_fault().await;

    assert!(!cluster.get(id).await.can_cancel);
    assert!(matches!(cluster.cancel(id).await, Err(RequestError::Irreversible)));
    cluster.kill(first).await;
    let operation = cluster.finish(id, &[("start", permanent("web crashes"))]).await;

    assert_eq!(step_states(&operation), [StepState::Done, StepState::Done, StepState::Failed]);
    assert_eq!((&*operation.error, &*operation.messages[0]), ("web crashes", "The old copy stays."));
    assert_eq!(cluster.take_effects().await, "stop, copy");
    assert!(matches!(cluster.cancel(id).await, Err(RequestError::Ended(OperationState::Failed))));
}

#[tokio::test]
async fn a_stalled_controller_commits_nothing_after_another_has_taken_over() {
    let mut cluster = Cluster::new().await;
    cluster.timing.renewal_interval = TIMING.lease_duration;
    let id = cluster.start().await;
    let stalled = cluster.controller(&[("copy", Fault::PauseBefore)]).await;
    stalled.wait_for_fault().await;
    cluster.execute("UPDATE operations SET leased_until = now()").await;
    let successor = cluster.controller(&[("copy", Fault::PauseBefore)]).await;
    successor.wait_for_fault().await;

    stalled.script.resume.notify_one();
    stalled.wait_until_idle().await;
    assert!(stalled.script.outcomes.lock().last().unwrap().is_err());
    assert_eq!(cluster.get(id).await.retry_reason, "");
    successor.script.resume.notify_one();

    assert_eq!(cluster.wait_until_ended(id).await.state, OperationState::Succeeded);
    assert_eq!(cluster.take_effects().await, "stop, copy, start");
}

#[tokio::test]
async fn a_controller_stops_its_step_when_it_finds_a_newer_term() {
    let cluster = Cluster::new().await;
    cluster.start().await;
    let controller = cluster.controller(&[("copy", Fault::PauseBefore)]).await;
    controller.wait_for_fault().await;

    cluster.execute("UPDATE operations SET term = term + 1").await;

    controller.wait_until_idle().await;
}

#[tokio::test]
async fn competing_controllers_run_each_step_once() {
    let cluster = Cluster::new().await;
    let (first, second) = (cluster.controller(&[]).await, cluster.controller(&[]).await);
    let mut ids = Vec::new();
    for _ in 0..12 {
        ids.push(cluster.try_start("script", &[Uuid::new_v4()]).await.unwrap());
    }

    let (by_first, by_second) = tokio::join!(first.runner.claim_due(), second.runner.claim_due());
    by_first.and(by_second).unwrap();

    for id in ids {
        assert_eq!(cluster.wait_until_ended(id).await.state, OperationState::Succeeded);
    }
    assert_eq!(first.script.outcomes.lock().len() + second.script.outcomes.lock().len(), 12 * STEPS.len());
}

#[tokio::test]
async fn a_controller_that_shuts_down_hands_its_operation_over_at_once() {
    let cluster = Cluster::new().await;
    let id = cluster.start().await;
    let first = cluster.controller(&[("copy", Fault::PauseBefore)]).await;
    first.wait_for_fault().await;

    first.shutdown.cancel();
    first.wait_until_idle().await;

    assert_eq!(cluster.finish(id, &[]).await.state, OperationState::Succeeded);
}

#[tokio::test]
async fn an_operation_that_has_waited_for_an_hour_is_undone() {
    let cluster = Cluster::new().await;
    let id = cluster.start().await;
    let first = cluster.controller(&[("copy", Fault::PauseBefore)]).await;
    first.wait_for_fault().await;
    cluster.kill(first).await;
    cluster.execute("UPDATE operations SET leased_until = now() - interval '61 minutes'").await;

    let operation = cluster.finish(id, &[]).await;

    assert_eq!(operation.error, "no controller has worked on the operation for an hour");
    assert_eq!(cluster.take_effects().await, "stop, undo copy, undo stop");
}

#[tokio::test]
async fn a_kind_of_a_later_version_is_listed_but_left_alone() {
    let cluster = Cluster::new().await;
    let id = cluster.try_start("later", &[APP]).await.unwrap();

    cluster.controller(&[]).await.wait_until_idle().await;

    assert_eq!(step_states(&cluster.get(id).await), [StepState::Pending; 3]);
}

#[tokio::test]
async fn an_object_has_one_operation_at_a_time() {
    let cluster = Cluster::new().await;
    let resource = Uuid::new_v4();
    let (forwards, backwards) = ([APP, resource], [resource, APP]);

    let results = tokio::join!(cluster.try_start("script", &forwards), cluster.try_start("script", &backwards));

    let ((Ok(id), Err(RequestError::Busy(holder))) | (Err(RequestError::Busy(holder)), Ok(id))) = results else {
        panic!("exactly one starts: {results:?}");
    };
    assert_eq!(holder.unwrap().id, id.to_string());
    cluster.finish(id, &[]).await;
    cluster.try_start("script", &[resource]).await.unwrap();
}

#[tokio::test]
async fn another_app_neither_finds_nor_cancels_an_operation() {
    let cluster = Cluster::new().await;
    let id = cluster.start().await;
    let sql = &mut *cluster.pool.acquire().await.unwrap();

    assert!(matches!(flynn_operations::find(sql, OTHER_APP, id).await, Err(RequestError::NotFound)));
    assert!(matches!(flynn_operations::cancel(sql, OTHER_APP, id, "eve").await, Err(RequestError::NotFound)));
    assert_eq!(flynn_operations::of_app(sql, OTHER_APP).await.unwrap(), []);
}

#[tokio::test]
async fn only_recent_and_unfinished_operations_are_kept() {
    let cluster = Cluster::new().await;
    let unfinished = cluster.try_start("later", &[]).await.unwrap();
    cluster
        .execute(
            "UPDATE operations SET created_at = now() - interval '1 year';
             INSERT INTO apps VALUES ('00000000-0000-0000-0000-000000000002');
             INSERT INTO operations (operation_id, app_id, kind, description, author, steps, data, state, ended_at)
             SELECT gen_random_uuid(), app_id, 'script', '', '', '[]', '[]', 'failed', now() - make_interval(hours => age)
             FROM apps, LATERAL (SELECT generate_series(1, 60) WHERE app_id::text LIKE '%1' UNION SELECT 24 * 91) ages (age)",
        )
        .await;

    let newest = cluster.finish(cluster.start().await, &[]).await;

    let sql = &mut *cluster.pool.acquire().await.unwrap();
    let kept = flynn_operations::of_app(sql, APP).await.unwrap();
    assert_eq!((kept.len(), &kept[0].id, &kept[50].id), (51, &newest.id, &unfinished.to_string()));
    assert_eq!(flynn_operations::of_app(sql, OTHER_APP).await.unwrap(), []);
}

#[tokio::test]
async fn a_waiting_operation_is_cancelled_while_other_teams_keep_the_controller_busy() {
    let cluster = Cluster::new().await;
    let mut ids = Vec::new();
    for number in 100..120 {
        ids.push(cluster.try_start("script", &[Uuid::from_u128(number)]).await.unwrap());
    }
    let controller = cluster.controller(&[("copy", Fault::PauseBefore)]).await;
    let last = ids[ids.len() - 1];
    assert_eq!(step_states(&cluster.get(last).await), [StepState::Pending; 3]);

    cluster.cancel(last).await.unwrap();
    controller.runner.claim_due().await.unwrap();

    assert_eq!(cluster.wait_until_ended(last).await.state, OperationState::Cancelled);
}
