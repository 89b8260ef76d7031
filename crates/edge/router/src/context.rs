//! The state of one worker thread, which all of its connections share.

use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use crate::backend::Pool;
use crate::shared::Shared;
use crate::sockets::Sockets;
use crate::watchdog::Pulse;

/// State shared by the tasks of one thread.
pub(crate) struct Worker {
    pub(crate) shared: Arc<Shared>,
    pub(crate) sockets: Arc<Sockets>,
    pub(crate) pulse: Arc<Pulse>,
    pub(crate) pool: Rc<Pool>,
    /// Client connections and tunnels, one task each.
    pub(crate) tasks: TaskTracker,
    pub(crate) slots: Arc<Semaphore>,
}
