//! Why a release cannot be fetched.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    #[error("this program was built without root keys, so it trusts no release: name them with --root-keys-file")]
    NoRootKeys,
    #[error("{} is not a TUF database of this program: remove it to trust the root keys again", path.display())]
    Database { path: PathBuf },
    #[error("cannot read {name} from {origin}")]
    Read { origin: String, name: String, source: io::Error },
    #[error("{origin} is refused: {reason}")]
    Untrusted { origin: String, reason: String },
    #[error("{origin} has no {what}")]
    Missing { origin: String, what: String },
    #[error("nothing was changed: this cluster uses the image {image}, which is not in {origin}. Use {bundle} instead")]
    NotInBundle { origin: String, image: String, bundle: String },
    #[error("{name} of {origin} is refused: {reason}")]
    Corrupt { origin: String, name: String, reason: String },
    #[error("cannot {action} {}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
}

impl ReleaseError {
    /// Returns a converter for the errors of a local file.
    pub fn file(action: &'static str, path: &Path) -> impl Fn(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::File { action, path: path.clone(), source }
    }
}
