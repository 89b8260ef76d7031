//! Runs the controller's background tasks.
//!
//! ```text
//! interval, retry delay, Wakeup ─► Driver ─► one pass of a Task ─► Results ─► log, flynn-host status
//!                                                  └─► Lock: only one controller does the work
//! ```
//!
//! A [`Task`] is a function that makes one *pass*: it reads what is to be done, does it, and returns. It has no loop and logs no
//! failure of its own. The [`Driver`] repeats the pass, and keeps its last result in [`Results`].
//!
//! Every controller runs every task. A pass whose steps are safe to repeat needs nothing more. Any other pass does its work
//! inside [`Lock::run`]. Only notifications cannot use such a lock, because they must be sent while the database is down.
//!
//! **Invariant:** the passes of one task never overlap within a process.
//! **Invariant:** a wake-up is never lost: one that comes during a pass starts another pass.
//! **Invariant:** an error or a panic ends only the pass. It is logged and recorded, and the task runs again.

#![forbid(unsafe_code)]

mod driver;
mod lock;
mod results;
mod task;

pub use driver::Driver;
pub use lock::Lock;
pub use results::{Results, TaskStatus};
pub use task::{Outcome, Pass, Task, Wakeup};
