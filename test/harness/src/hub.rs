//! The process that holds the network namespace between the hosts, and cleans up after a test that was killed.

use std::io::Read as _;
use std::path::Path;

use nix::sys::signal::{SigSet, Signal};

use crate::cluster::tear_down;
use crate::record::Record;

/// Holds the namespace it was started in. An owned hub removes the cluster when its stdin closes, which means that its
/// owner exited without calling `down`.
pub fn run(dir: &Path, owned: bool) -> anyhow::Result<()> {
    if owned {
        // An interrupt from the keyboard is for the owner.
        let mut interrupts = SigSet::empty();
        interrupts.add(Signal::SIGINT);
        interrupts.add(Signal::SIGTERM);
        interrupts.thread_block()?;
        std::io::stdin().read_to_end(&mut Vec::new())?;
        let mut record = Record::load(dir)?;
        record.hub = None;
        return tear_down(&mut record);
    }
    loop {
        std::thread::park();
    }
}
