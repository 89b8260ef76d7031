//! Describes a task: its pass, and when the next pass starts.

use std::error::Error;
use std::time::Duration;

use flynn_types::error::with_causes;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

/// The result of a pass that has not failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Nothing is left to do, so the next pass starts after the task's interval.
    Done,
    /// More work is due after this time.
    RunAgainIn(Duration),
    /// Another controller does the work. The next pass starts after the interval, in case that controller dies.
    RunsElsewhere,
}

/// The work of a task that remembers something between its passes.
pub trait Pass: Send + 'static {
    type Error: Error + 'static;

    fn run(&mut self) -> impl Future<Output = Result<Outcome, Self::Error>> + Send;
}

/// Starts the next pass of some tasks at once. It reaches only this process; other controllers rely on the interval.
#[derive(Default)]
pub struct Wakeup(watch::Sender<()>);

impl Wakeup {
    pub fn wake(&self) {
        self.0.send_replace(());
    }

    /// Lets a long pass notice wake-ups while it runs.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.0.subscribe()
    }
}

/// A pass with its timing.
pub struct Task {
    pub(crate) name: &'static str,
    pub(crate) interval: Duration,
    pub(crate) retry_delay: Duration,
    pub(crate) recovery_period: Duration,
    pub(crate) wakeups: Option<watch::Receiver<()>>,
    pub(crate) finishes_at_shutdown: bool,
    pub(crate) pass: Box<dyn BoxedPass>,
}

impl Task {
    /// Calls `pass` with a clone of `context`: at the start, and then `interval` after the end of each pass.
    pub fn new<C, F, E>(name: &'static str, interval: Duration, context: C, pass: fn(C) -> F) -> Self
    where
        C: Clone + Send + 'static,
        F: Future<Output = Result<Outcome, E>> + Send + 'static,
        E: Error + 'static,
    {
        Self::with_state(name, interval, Function { context, pass })
    }

    /// Like [`Task::new`], for a pass that remembers something.
    pub fn with_state(name: &'static str, interval: Duration, pass: impl Pass) -> Self {
        Self {
            name,
            interval,
            retry_delay: interval,
            recovery_period: Duration::MAX,
            wakeups: None,
            finishes_at_shutdown: false,
            pass: Box::new(pass),
        }
    }

    /// Sets the pause after a failed pass. The default is the interval.
    pub fn retry_after(self, retry_delay: Duration) -> Self {
        Self { retry_delay, ..self }
    }

    /// For a pass that may never end: once it has run for this long, the error of the pass before it is cleared.
    pub fn recovered_after(self, recovery_period: Duration) -> Self {
        Self { recovery_period, ..self }
    }

    pub fn woken_by(self, wakeup: &Wakeup) -> Self {
        Self { wakeups: Some(wakeup.subscribe()), ..self }
    }

    /// Lets a running pass end by itself at shutdown. By default, the pass is cancelled.
    pub fn finish_at_shutdown(self) -> Self {
        Self { finishes_at_shutdown: true, ..self }
    }
}

struct Function<C, F> {
    context: C,
    pass: fn(C) -> F,
}

impl<C, F, E> Pass for Function<C, F>
where
    C: Clone + Send + 'static,
    F: Future<Output = Result<Outcome, E>> + Send + 'static,
    E: Error + 'static,
{
    type Error = E;

    fn run(&mut self) -> impl Future<Output = Result<Outcome, E>> + Send {
        (self.pass)(self.context.clone())
    }
}

/// A [`Pass`] of any type, whose error has become a text.
pub(crate) trait BoxedPass: Send {
    fn run_boxed(&mut self) -> BoxFuture<'_, Result<Outcome, String>>;
}

impl<P: Pass> BoxedPass for P {
    fn run_boxed(&mut self) -> BoxFuture<'_, Result<Outcome, String>> {
        Box::pin(async { self.run().await.map_err(|err| with_causes(&err)) })
    }
}
