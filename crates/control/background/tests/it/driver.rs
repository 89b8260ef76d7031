use std::io;
use std::time::Duration;

use flynn_background::{Driver, Outcome, Pass, Results, Task, TaskStatus, Wakeup};
use flynn_test_support::timeout::seconds;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// No test lasts this long, so a pass that follows such a pause has another cause.
const LONG_DELAY: Duration = Duration::from_secs(3600);
const SHORT_DELAY: Duration = Duration::from_millis(1);

/// Ends a pass that is running. Dropping it makes the pass panic.
struct RunningPass(oneshot::Sender<io::Result<Outcome>>);

impl RunningPass {
    fn end(self, outcome: Outcome) {
        self.0.send(Ok(outcome)).unwrap();
    }

    fn fail(self, reason: &str) {
        self.0.send(Err(io::Error::other(reason))).unwrap();
    }
}

/// Hands each pass to the test.
struct RemotePass(mpsc::UnboundedSender<RunningPass>);

impl Pass for RemotePass {
    type Error = io::Error;

    async fn run(&mut self) -> io::Result<Outcome> {
        let (sender, result) = oneshot::channel();
        self.0.send(RunningPass(sender)).unwrap();
        result.await.expect("a bug in the task")
    }
}

/// A driver with one task.
struct Rig {
    driver: Driver,
    results: Results,
    shutdown: CancellationToken,
    passes: mpsc::UnboundedReceiver<RunningPass>,
}

impl Rig {
    fn start(interval: Duration, configure: impl FnOnce(Task) -> Task) -> Self {
        let (sender, passes) = mpsc::unbounded_channel();
        let task = configure(Task::with_state("test", interval, RemotePass(sender)));

        let results = Results::default();
        let shutdown = CancellationToken::new();
        let driver = Driver::start(vec![task], &results, &shutdown);
        Self { driver, results, shutdown, passes }
    }

    async fn next_pass(&mut self) -> RunningPass {
        timeout(seconds(10), self.passes.recv()).await.expect("a pass starts").expect("the task is alive")
    }

    async fn assert_no_pass_starts(&mut self) {
        assert!(timeout(SHORT_DELAY * 20, self.passes.recv()).await.is_err());
    }

    fn status(&self) -> TaskStatus {
        self.results.list().remove(0)
    }
}

#[tokio::test]
async fn a_task_runs_again_after_its_interval() {
    let mut rig = Rig::start(SHORT_DELAY, |task| task.retry_after(LONG_DELAY));

    rig.next_pass().await.end(Outcome::Done);
    rig.next_pass().await.end(Outcome::RunsElsewhere);
    rig.next_pass().await.fail("no disk");
    rig.assert_no_pass_starts().await;
}

#[tokio::test]
async fn a_failure_or_more_work_shortens_the_pause() {
    let mut rig = Rig::start(LONG_DELAY, |task| task.retry_after(SHORT_DELAY));

    rig.next_pass().await.fail("no disk");
    rig.next_pass().await.end(Outcome::RunAgainIn(SHORT_DELAY));
    rig.next_pass().await.end(Outcome::Done);
    rig.assert_no_pass_starts().await;
}

#[tokio::test]
async fn a_wakeup_ends_the_pause() {
    let wakeup = Wakeup::default();
    let mut rig = Rig::start(LONG_DELAY, |task| task.woken_by(&wakeup));
    rig.next_pass().await.end(Outcome::Done);
    rig.assert_no_pass_starts().await;

    wakeup.wake();
    rig.next_pass().await.end(Outcome::Done);
}

#[tokio::test]
async fn wakeups_during_a_pass_start_one_more_pass_after_it() {
    let wakeup = Wakeup::default();
    let mut rig = Rig::start(LONG_DELAY, |task| task.woken_by(&wakeup));

    let first = rig.next_pass().await;
    wakeup.wake();
    wakeup.wake();
    rig.assert_no_pass_starts().await;

    first.end(Outcome::Done);
    rig.next_pass().await.end(Outcome::Done);
    rig.assert_no_pass_starts().await;
}

#[tokio::test]
async fn a_task_keeps_its_pause_after_its_wakeup_is_dropped() {
    let mut rig = Rig::start(LONG_DELAY, |task| task.woken_by(&Wakeup::default()));

    rig.next_pass().await.end(Outcome::Done);
    rig.assert_no_pass_starts().await;
}

#[tokio::test]
async fn the_last_error_is_shown_until_a_pass_succeeds() {
    let mut rig = Rig::start(SHORT_DELAY, |task| task);

    rig.next_pass().await.fail("no disk");
    let second = rig.next_pass().await;
    let failing_since = rig.status().failing_since;
    assert_eq!(rig.status().error.as_deref(), Some("no disk"));
    assert!(failing_since.is_some());

    second.fail("no host");
    let third = rig.next_pass().await;
    assert_eq!(rig.status().error.as_deref(), Some("no host"));
    assert_eq!(rig.status().failing_since, failing_since);

    third.end(Outcome::RunsElsewhere);
    let _fourth = rig.next_pass().await;
    let status = rig.status();
    assert_eq!((status.error, status.failing_since, status.runs_elsewhere), (None, None, true));
}

#[tokio::test]
async fn a_pass_that_keeps_running_clears_the_error_of_the_one_before() {
    let mut rig = Rig::start(SHORT_DELAY, |task| task.recovered_after(SHORT_DELAY));
    rig.next_pass().await.fail("failover");
    let _endless = rig.next_pass().await;

    flynn_test_support::wait::until("the error is cleared", seconds(10), async || rig.status().error.is_none()).await;
    assert!(rig.status().is_running);
}

#[tokio::test]
async fn a_panic_ends_only_its_pass() {
    let mut rig = Rig::start(SHORT_DELAY, |task| task);

    drop(rig.next_pass().await);
    let _second = rig.next_pass().await;
    assert!(rig.status().error.unwrap().contains("panicked"));
}

#[tokio::test]
async fn a_shutdown_cancels_a_pass() {
    let mut rig = Rig::start(SHORT_DELAY, |task| task);
    let pass = rig.next_pass().await;

    rig.shutdown.cancel();
    timeout(seconds(10), rig.driver.wait()).await.expect("the task ends");
    assert!(pass.0.is_closed());
}

#[tokio::test]
async fn a_task_may_finish_its_pass_at_shutdown_but_starts_no_other() {
    let mut rig = Rig::start(SHORT_DELAY, Task::finish_at_shutdown);
    let pass = rig.next_pass().await;

    rig.shutdown.cancel();
    rig.assert_no_pass_starts().await;
    pass.end(Outcome::Done);

    timeout(seconds(10), rig.driver.wait()).await.expect("the task ends");
    assert!(rig.passes.recv().await.is_none());
}
