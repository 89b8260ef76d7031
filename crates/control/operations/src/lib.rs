//! Long operations as durable rows that any controller continues.
//!
//! ```text
//! request ─► start ─► row ◄─ claim, lease ─ Runner ─► Kind::run for each step ─► succeeded
//!                      ▲                       │
//! request ─► cancel ───┘                       └────► Kind::undo, last step first ─► failed or cancelled
//! ```
//!
//! A request checks its input, and calls [`start`] in its own transaction. That stores the steps, and locks the objects that
//! the operation works on. Clients then poll the row, which reads the same for every kind of operation.
//!
//! Each controller has a [`Runner`]. It claims an operation by raising the row's *term*, and holds it by renewing a lease. When
//! a controller dies, its lease expires, and another runner begins the interrupted step again. The former runner may only have
//! been slow. A step therefore calls [`Attempt::save`] in each of its transactions, which fails for an earlier term.
//!
//! A failure or a [`cancel`] undoes the steps in reverse order, beginning with the interrupted one. A step ends that
//! possibility by calling [`Attempt::make_irreversible`], in the transaction that switches from the old state to the new one.
//! The module `record` has these decisions, without I/O.
//!
//! # Adding a kind
//!
//! Implement [`Kind`], give it to the controller's runner, and add an endpoint that calls [`start`]. The client and the dashboard
//! need no change to list, follow and cancel it. The names of the kind and of its steps, and its data, are a stored format:
//! two versions of the controller take turns during an update. A runner leaves the kinds that it does not know to others, so
//! give the kind a new name if an earlier version could not continue it.
//!
//! **Invariant:** only the runner with the newest term changes an operation, or commits a transaction of one of its steps.
//! **Invariant:** an object belongs to at most one unfinished operation.
//! **Invariant:** an operation is either undone or made irreversible, never both.

#![forbid(unsafe_code)]

mod kind;
mod record;
mod requests;
mod runner;
mod table;

pub use kind::{Attempt, Kind, Progress, StepError, without_details};
pub use record::Record;
pub use requests::{NewOperation, RequestError, cancel, find, holder_of, holder_of_jobs, of_app, start};
pub use runner::{Runner, Timing};
