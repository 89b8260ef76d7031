//! Receives a snapshot's stream into a volume.
//!
//! ZFS does not let a full stream overwrite an encrypted dataset. Such a stream therefore becomes a new dataset beside
//! the volume, with the same encryption, and then takes the volume's place.

use std::io::{self, Read};
use std::process::Stdio;

use tracing::warn;

use super::{ErrorClass, Subprocess, ZfsProvider, class_of, copy, destroy_dataset, quota, record_property, run};
use crate::error::VolumeError;
use crate::provider::size_limit;
use crate::record::VolumeRecord;

/// Ends the name of a dataset that is being received. No volume has a colon in its id.
const INCOMING_SUFFIX: &str = ":incoming";

impl ZfsProvider {
    /// Replaces the content of a volume that has no snapshots. The volume is untouched until the stream is complete.
    pub(super) fn receive_full(&self, volume: &VolumeRecord, input: &mut dyn Read) -> Result<(), VolumeError> {
        let id = &volume.info.id;
        let name = self.volume(id);
        let incoming = format!("{name}{INCOMING_SUFFIX}");

        let staged = feed(&["-u"], &incoming, input)
            .and_then(|()| set_record_and_limit(&incoming, volume))
            .and_then(|()| destroy_dataset(&name, id));
        if let Err(err) = staged {
            discard(&incoming);
            // A refused destruction may have unmounted the volume.
            return self.mount(&name).and(Err(err));
        }

        let mountpoint = format!("mountpoint={}", self.mount_path(id).display());
        run("zfs", ["rename", &incoming, &name])?;
        run("zfs", ["set", &mountpoint, &name])?;
        self.mount(&name)
    }

    /// Adds a snapshot to those that the volume has, and discards the changes since the last one.
    pub(super) fn receive_incremental(&self, volume: &VolumeRecord, input: &mut dyn Read) -> Result<(), VolumeError> {
        let name = self.volume(&volume.info.id);

        // A file system that stays mounted during a receive may return EIO for cached inodes. If it is in use, the
        // unmount fails and it stays mounted.
        let _ = run("zfs", ["unmount", &name]);
        let received = feed(&["-F"], &name, input);
        let mounted = self.mount(&name);
        received.and(mounted)
    }

    /// Removes the datasets that an earlier daemon did not finish. Their senders got an error and still have the data.
    pub(super) fn discard_interrupted_receives(&self) -> Result<(), VolumeError> {
        let data = format!("{}/data", self.pool);
        let listing = run("zfs", ["list", "-H", "-d", "1", "-t", "filesystem", "-o", "name", &data])?;

        listing.lines().filter(|name| name.ends_with(INCOMING_SUFFIX)).for_each(discard);
        Ok(())
    }
}

/// Sets the properties of `volume` on a received dataset, because a stream carries none.
fn set_record_and_limit(dataset: &str, volume: &VolumeRecord) -> Result<(), VolumeError> {
    let record = record_property(volume)?;
    run("zfs", ["set", &record, dataset])?;

    size_limit(&volume.info).map_or(Ok(()), |limit| quota::limit_copy(dataset, &volume.info.id, limit))
}

/// Destroys an incoming dataset with its snapshot. After a failure, the next start tries again.
fn discard(incoming: &str) {
    match run("zfs", ["destroy", "-r", incoming]) {
        Err(err) if class_of(&err) != ErrorClass::Missing => {
            warn!(dataset = incoming, error = %err, "a partly received dataset could not be removed");
        }
        _ => {}
    }
}

/// Feeds a stream to `zfs recv`.
fn feed(options: &[&str], name: &str, input: &mut dyn Read) -> Result<(), VolumeError> {
    let args = [&["recv"], options, &[name]].concat();
    let mut process = Subprocess::start("zfs", &args, Stdio::piped(), Stdio::null())?;
    let mut stdin = process.child.stdin.take();
    let copied = stdin.as_mut().map_or(Ok(0), |stdin| copy(input, stdin));
    if copied.as_ref().is_err_and(|err| err.kind() != io::ErrorKind::BrokenPipe) {
        // Kill `zfs`, so that it cannot mistake the broken stream for a complete one.
        let _ = process.child.kill();
    }
    drop(stdin);

    let result = process.wait();
    match (copied, result) {
        (Err(err), _) if err.kind() != io::ErrorKind::BrokenPipe => Err(VolumeError::io("receive", name)(err)),
        (_, result) => result,
    }
}
