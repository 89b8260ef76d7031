//! Tracks whether the router is connected to the controller.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// The state of the connection to the controller. A router with another route source never connects.
#[derive(Debug, Default)]
pub struct ControllerStatus(watch::Sender<State>);

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Never,
    Connected,
    DisconnectedAt(Instant),
}

impl ControllerStatus {
    /// Records that all routes are known and the event stream is open.
    pub(super) fn mark_connected(&self) {
        self.0.send_replace(State::Connected);
    }

    /// Records that the event stream is lost. Repeated calls keep the time of the first.
    pub(super) fn mark_disconnected(&self) {
        self.0.send_if_modified(|state| match state {
            State::Connected => {
                *state = State::DisconnectedAt(Instant::now());
                true
            }
            State::Never | State::DisconnectedAt(_) => false,
        });
    }

    /// Waits until all routes are known for the first time.
    pub async fn wait_until_first_connected(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.0.subscribe().wait_for(|state| !matches!(state, State::Never)).await;
    }

    /// Returns the time since the connection was lost, or `None` if it is up or never was.
    pub(crate) fn disconnected_for(&self) -> Option<Duration> {
        let state = *self.0.borrow();
        match state {
            State::DisconnectedAt(since) => Some(since.elapsed()),
            State::Never | State::Connected => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_outage_counts_from_the_first_disconnect() {
        let controller_status = ControllerStatus::default();
        controller_status.mark_disconnected();
        assert_eq!(controller_status.disconnected_for(), None, "it never was there");
        controller_status.mark_connected();
        controller_status.wait_until_first_connected().await;
        controller_status.mark_disconnected();
        let delay = Duration::from_millis(5);
        tokio::time::sleep(delay).await;
        controller_status.mark_disconnected();
        assert!(controller_status.disconnected_for().is_some_and(|lost| lost >= delay), "{controller_status:?}");
        controller_status.mark_connected();
        assert_eq!(controller_status.disconnected_for(), None);
    }
}
