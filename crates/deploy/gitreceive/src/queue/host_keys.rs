//! Trust on first use: without known hosts, an app accepts the first key of each SSH server, and no other afterwards.

use std::fmt::Write as _;
use std::path::Path;

use flynn_controller_client::Client;
use flynn_types::source::HostKey;
use tempfile::NamedTempFile;

use crate::git::export_commit::SourceError;
use crate::progress_output::Output;

/// A `known_hosts` file with the keys that an app remembers. SSH adds the key of each new server to it.
pub(crate) struct HostKeys {
    file: NamedTempFile,
    remembered: Vec<HostKey>,
}

impl HostKeys {
    pub(crate) fn new(remembered: Vec<HostKey>) -> Result<Self, SourceError> {
        let mut lines = String::new();
        for HostKey { host, algorithm, public, .. } in &remembered {
            let _ = writeln!(lines, "{host} {algorithm} {public}"); // writing to a string cannot fail
        }

        let file = NamedTempFile::new()?;
        std::fs::write(&file, lines)?;
        Ok(Self { file, remembered })
    }

    pub(crate) async fn of_app(controller: &Client, app_id: &str) -> Result<Self, SourceError> {
        Self::new(controller.host_keys(app_id).await.map_err(SourceError::HostKeys)?)
    }

    pub(crate) fn path(&self) -> &Path {
        self.file.path()
    }

    /// Returns the keys that SSH has added.
    pub(crate) fn first_seen(&self) -> Result<Vec<HostKey>, SourceError> {
        let mut keys = Vec::new();
        for line in std::fs::read_to_string(&self.file)?.lines() {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            let Ok([host, algorithm, public]) = <[String; 3]>::try_from(words) else { continue };
            if self.remembered.iter().all(|known| known.host != host) {
                keys.push(HostKey { host, algorithm, public, ..HostKey::default() });
            }
        }
        Ok(keys)
    }

    /// Stores and shows the keys that SSH has added.
    pub(crate) async fn remember(&self, controller: &Client, app_id: &str, out: &Output) -> Result<(), SourceError> {
        for seen in self.first_seen()? {
            let stored = controller.remember_host_key(app_id, &seen).await.map_err(SourceError::HostKeys)?;
            match stored {
                Some(key) if key.public != seen.public => return Err(SourceError::ChangedHostKey(String::new())),
                Some(key) => {
                    out.print_line(&format!("       Remembering the SSH key of {}: {}", key.host, key.fingerprint));
                }
                None => {}
            }
        }
        Ok(())
    }
}
