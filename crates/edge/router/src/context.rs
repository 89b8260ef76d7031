//! The state of one worker thread, which all of its connections share.

use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use crate::backend::Pool;
use crate::shared::Shared;
use crate::sockets::Sockets;
use crate::watchdog::Pulse;

/// What the tasks of one thread share.
pub(crate) struct Worker {
    pub(crate) shared: Arc<Shared>,
    pub(crate) sockets: Arc<Sockets>,
    pub(crate) pulse: Arc<Pulse>,
    pub(crate) pool: Rc<Pool>,
    /// Clients' connections; a tunnel is a task of its own.
    pub(crate) tasks: TaskTracker,
    pub(crate) slots: Arc<Semaphore>,
}
