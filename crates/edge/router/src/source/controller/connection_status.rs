//! Tracks whether the router is connected to the controller.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// The state of the connection to the controller. A router with another route source never connects.
#[derive(Debug, Default)]
pub struct Contact(watch::Sender<State>);

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Never,
    Listed,
    LostAt(Instant),
}

impl Contact {
    /// Records that all routes are known and the event stream is open.
    pub(super) fn mark_connected(&self) {
        self.0.send_replace(State::Listed);
    }

    /// Records that the event stream is lost. Repeated calls keep the time of the first.
    pub(super) fn mark_disconnected(&self) {
        self.0.send_if_modified(|state| match state {
            State::Listed => {
                *state = State::LostAt(Instant::now());
                true
            }
            State::Never | State::LostAt(_) => false,
        });
    }

    /// Waits until all routes are known for the first time.
    pub async fn first(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.0.subscribe().wait_for(|state| !matches!(state, State::Never)).await;
    }

    /// Returns the time since the connection was lost, or `None` if it is up or never was.
    pub(crate) fn lost_for(&self) -> Option<Duration> {
        let state = *self.0.borrow();
        match state {
            State::LostAt(since) => Some(since.elapsed()),
            State::Never | State::Listed => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn contact_is_lost_since_it_was_there_last() {
        let contact = Contact::default();
        contact.mark_disconnected();
        assert_eq!(contact.lost_for(), None, "it never was there");
        contact.mark_connected();
        contact.first().await;
        contact.mark_disconnected();
        let pause = Duration::from_millis(5);
        tokio::time::sleep(pause).await;
        contact.mark_disconnected();
        assert!(contact.lost_for().is_some_and(|lost| lost >= pause), "{contact:?}");
        contact.mark_connected();
        assert_eq!(contact.lost_for(), None);
    }
}
