//! Finding a container again after the daemon was restarted.

use std::path::Path;
use std::time::Duration;

use flynn_types::init::ExitRecord;
use tracing::debug;

use crate::bundle::{self, MonitorProcess};
use crate::client::Container;
use crate::runtime::Runtime;

/// How long to wait for a monitor that runs but does not respond yet: it may still be creating its container.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The state in which a container was found.
#[derive(Debug)]
pub enum Reconnect {
    Running(Container),
    /// The container has exited. If its monitor still runs, it is waiting to be released.
    Ended(ExitRecord, Option<Container>),
    /// Neither a monitor nor an exit record exists: the container never started, or the host rebooted.
    /// [`Runtime::destroy`] removes any leftovers.
    Lost,
}

impl Runtime {
    /// Connects to the monitor of `run_dir`, or finds out how its container ended.
    pub async fn reconnect(&self, run_dir: &Path) -> Reconnect {
        let deadline = tokio::time::Instant::now() + RECONNECT_TIMEOUT;
        loop {
            // Check before connecting: a monitor that exits in between has written its record by then.
            let monitor = MonitorProcess::find(run_dir);
            let ended = bundle::exit_record(run_dir).await;
            match (Container::connect(run_dir).await, ended) {
                (container, Some(record)) => return Reconnect::Ended(record, container.ok()),
                (Ok(container), None) => return Reconnect::Running(container),
                (Err(err), None) => {
                    debug!(run_dir = %run_dir.display(), %err, "no connection to the job's monitor");
                    if monitor.is_none() || tokio::time::Instant::now() > deadline {
                        return match bundle::exit_record(run_dir).await {
                            Some(record) => Reconnect::Ended(record, None),
                            None => Reconnect::Lost,
                        };
                    }
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
