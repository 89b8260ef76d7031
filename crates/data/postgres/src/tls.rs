//! The server's certificate. It encrypts connections for clients that require TLS, and proves no identity: as on
//! Heroku, clients connect with `sslmode=require`.

use std::io;

use crate::volume_dir::VolumeDir;

/// Both files are in the data directory. These are PostgreSQL's default names.
const CERTIFICATE_FILE: &str = "server.crt";
const KEY_FILE: &str = "server.key";

/// Writes a new certificate and key. Call it before each start, to renew them and replace those copied from a peer.
pub(crate) fn write_certificate(volume_dir: &VolumeDir) -> io::Result<()> {
    let issued = flynn_certificate::issue(&["leader.postgres.discoverd".to_owned()]).map_err(io::Error::other)?;
    volume_dir.write(&volume_dir.database().join(KEY_FILE), &issued.key)?;
    volume_dir.write(&volume_dir.database().join(CERTIFICATE_FILE), &issued.cert)
}
