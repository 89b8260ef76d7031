//! The state of one worker thread, which all of its connections share.

use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use crate::backend::Pool;
use crate::listening_sockets::Sockets;
use crate::shared_state::Shared;
use crate::watchdog::Heartbeat;

/// State shared by the tasks of one thread.
pub(crate) struct Worker {
    pub(crate) shared: Arc<Shared>,
    pub(crate) sockets: Arc<Sockets>,
    pub(crate) heartbeat: Arc<Heartbeat>,
    pub(crate) pool: Rc<Pool>,
    /// Client connections and tunnels, one task each.
    pub(crate) tasks: TaskTracker,
    pub(crate) slots: Arc<Semaphore>,
}
