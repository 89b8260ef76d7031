//! The copy of the host's subnet lease with which it starts without its peers.

use std::io;
use std::path::PathBuf;

use flynn_network::Lease;
use tracing::warn;

use super::options::Options;

pub(super) fn lease_file(options: &Options) -> PathBuf {
    options.state_dir().join("network-lease.json")
}

/// Returns the lease of the last run. An unreadable file is ignored, because the cluster still has the lease.
pub(super) fn load_lease(options: &Options) -> Option<Lease> {
    let path = lease_file(options);
    let text = match std::fs::read(&path) {
        Ok(text) => text,
        Err(err) if err.kind() == io::ErrorKind::NotFound => return None,
        Err(err) => {
            warn!(path = %path.display(), %err, "the saved network lease cannot be read");
            return None;
        }
    };
    serde_json::from_slice(&text)
        .map_err(|err| warn!(path = %path.display(), %err, "the saved network lease is damaged"))
        .ok()
}
