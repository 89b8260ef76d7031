//! Decides whether a service is up. Pure.

/// A state transition caused by a check's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Up,
    Down,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The service has never been up. One success is enough to change that.
    Created,
    Up,
    Down,
}

/// The state of a service by the results of its checks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Health {
    threshold: u32,
    state: State,
    /// Consecutive results that contradict the state.
    contrary_results: u32,
}

impl Health {
    /// Once the service has been up, `threshold` consecutive results change its state.
    pub(super) fn new(threshold: u32) -> Self {
        Self { threshold, state: State::Created, contrary_results: 0 }
    }

    pub(super) fn is_up(&self) -> bool {
        self.state == State::Up
    }

    /// Whether the service has ever been up.
    pub(super) fn was_up(&self) -> bool {
        self.state != State::Created
    }

    pub(super) fn observe(&mut self, success: bool) -> Option<Change> {
        if success == self.is_up() || (!success && self.state == State::Created) {
            self.contrary_results = 0;
            return None;
        }
        self.contrary_results += 1;
        if self.state != State::Created && self.contrary_results < self.threshold {
            return None;
        }
        self.contrary_results = 0;
        let (state, change) = if success { (State::Up, Change::Up) } else { (State::Down, Change::Down) };
        self.state = state;
        Some(change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `results` are checks: `+` success, `-` failure. Returns what each changed: `U`p, `D`own, `.` nothing.
    fn changes(threshold: u32, results: &str) -> String {
        let mut health = Health::new(threshold);
        let change = |result| match health.observe(result == '+') {
            Some(Change::Up) => 'U',
            Some(Change::Down) => 'D',
            None => '.',
        };
        results.chars().map(change).collect()
    }

    #[test]
    fn results_in_a_row_change_the_state() {
        for (name, threshold, results, expected) in [
            ("never up", 2, "----", "...."),
            ("first success is enough", 2, "--+", "..U"),
            ("one failure is tolerated", 2, "+-+-+", "U...."),
            ("two failures in a row", 2, "+--", "U.D"),
            ("two successes bring it back", 2, "+--+-++", "U.D...U"),
            ("threshold of one", 1, "+-+", "UDU"),
            ("threshold of three", 3, "+--+---", "U.....D"),
        ] {
            assert_eq!(changes(threshold, results), expected, "{name}");
        }
    }
}
