//! Matches init's replies to the daemons' calls.
//!
//! Each daemon numbers its calls from 1, so ids repeat after a daemon restart. The monitor therefore gives calls to
//! init its own ids.

use std::collections::BTreeMap;

use flynn_types::init::ToInit;

/// The daemon's generation, and the id that the daemon gave the call.
pub(super) type Caller = (u64, u64);

#[derive(Debug, Default)]
pub(super) struct Calls {
    generation: u64,
    last: u64,
    waiting: BTreeMap<u64, Caller>,
    pty: Vec<Caller>,
}

impl Calls {
    pub(super) fn next_generation(&mut self) -> u64 {
        self.generation += 1;
        self.pty.clear(); // the daemon that requested it has disconnected
        self.generation
    }

    /// Records the caller and returns the call with the monitor's own id.
    pub(super) fn register(&mut self, generation: u64, mut call: ToInit) -> ToInit {
        self.last += 1;
        let id = std::mem::replace(id_mut(&mut call), self.last);
        self.waiting.insert(self.last, (generation, id));
        call
    }

    pub(super) fn complete(&mut self, id: u64) -> Option<Caller> {
        self.waiting.remove(&id)
    }

    /// Removes and returns all calls that wait for init.
    pub(super) fn take_pending(&mut self) -> Vec<Caller> {
        std::mem::take(&mut self.waiting).into_values().collect()
    }

    pub(super) fn add_pty_request(&mut self, generation: u64, id: u64) {
        self.pty.push((generation, id));
    }

    /// Removes and returns all calls that wait for the terminal.
    pub(super) fn take_pty_requests(&mut self) -> Vec<Caller> {
        std::mem::take(&mut self.pty)
    }
}

fn id_mut(call: &mut ToInit) -> &mut u64 {
    match call {
        ToInit::Resume { id }
        | ToInit::Signal { id, .. }
        | ToInit::Deregister { id }
        | ToInit::Stop { id }
        | ToInit::Kill { id }
        | ToInit::Resize { id, .. } => id,
    }
}

pub(super) fn id(call: &ToInit) -> u64 {
    let mut call = call.clone();
    *id_mut(&mut call)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_call_ids_of_two_daemons_are_not_confused() {
        let mut calls = Calls::default();
        let first = calls.next_generation();
        let stop = calls.register(first, ToInit::Stop { id: 5 });
        let second = calls.next_generation();
        let resume = calls.register(second, ToInit::Resume { id: 5 });
        assert_ne!(id(&stop), id(&resume));
        assert_eq!(calls.complete(id(&resume)), Some((second, 5)));
        assert_eq!(calls.complete(id(&resume)), None);
        assert_eq!(calls.take_pending(), [(first, 5)]);
    }
}
