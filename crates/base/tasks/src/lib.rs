//! The mechanisms that every async component needs: [`Backoff`] and [`retry`], [`accept`] for accept loops, and
//! [`blocking`].
//!
//! **Invariant:** no loop here repeats a failure without a delay.

#![forbid(unsafe_code)]

mod accept;
mod backoff;
mod blocking;
mod retry;

pub use accept::accept;
pub use backoff::{Backoff, exponential_delay};
pub use blocking::blocking;
pub use retry::retry;
