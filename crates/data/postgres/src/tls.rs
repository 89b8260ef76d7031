//! The server's certificate. That of an instance comes from the cluster's authority. The platform's own server starts before there
//! is such an authority, so its certificate only encrypts, and proves no identity.

use std::io;

use flynn_types::controller::TlsCert;

use crate::volume_dir::VolumeDir;

/// Both files are in the data directory. These are PostgreSQL's default names.
pub(crate) const CERTIFICATE_FILE: &str = "server.crt";
pub(crate) const KEY_FILE: &str = "server.key";

/// Call it before each start, to renew a certificate of our own and replace one that was copied from a peer.
pub(crate) fn write_certificate(volume_dir: &VolumeDir, given: Option<&TlsCert>) -> io::Result<()> {
    let issued = match given {
        Some(given) => given.clone(),
        None => flynn_certificate::issue(&["leader.postgres.discoverd".to_owned()]).map_err(io::Error::other)?,
    };
    volume_dir.write(&volume_dir.database().join(KEY_FILE), &issued.key)?;
    volume_dir.write(&volume_dir.database().join(CERTIFICATE_FILE), &issued.cert)
}
