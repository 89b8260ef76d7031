//! Object stores for tests: buckets of S3, of Google Cloud Storage and of Azure, each for one test.
//!
//! The servers are moto (PyPI) and Azurite (npm). The first test that needs one installs it into the user's cache
//! (`flynn_test_support::install`), which takes a minute; later tests need no network. They keep all data in memory.
//!
//! Limits: moto does not verify S3 signatures. It does not implement Google's API either; `serve.py` translates that
//! and verifies its signatures. So errors have S3's wording even where Google's differs.
//!
//! **Invariant:** no server outlives the test process: each exits when its stdin closes.

#![forbid(unsafe_code)]

mod server;
mod tools;

use std::path::Path;
use std::process::Command;

use self::server::{AZURITE, Azurite, Moto};
pub use self::tools::path_with_backup_tools;

/// An object store's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloudProvider {
    S3,
    Gcs,
    Azure,
}

impl CloudProvider {
    pub const ALL: [Self; 3] = [Self::S3, Self::Gcs, Self::Azure];
}

/// A bucket for one test, or what Azure calls a container.
#[derive(Clone, Debug)]
pub struct Bucket {
    pub provider: CloudProvider,
    pub name: String,
}

impl Bucket {
    /// Creates an empty bucket on this process's server. The first call starts the server, which takes a while.
    ///
    /// # Panics
    /// If the server cannot be started.
    pub fn create(provider: CloudProvider, test: &str) -> Self {
        // Google's buckets are those of S3.
        let name = format!("{test}-{provider:?}").to_lowercase();
        let bucket = Self { provider, name };
        bucket.curl(&["-X", "PUT"], "", "");
        bucket
    }

    /// Creates an S3 bucket with exactly this name, and with the files of a tar archive as its objects.
    ///
    /// # Panics
    /// If the server cannot be started, or the archive cannot be read.
    pub fn from_archive(name: &str, archive: &Path) -> Self {
        let bucket = Self { provider: CloudProvider::S3, name: name.to_owned() };
        bucket.curl(&["-X", "PUT"], "", "");

        // tar runs this command for each file. Without a content type, moto would parse the file as a form.
        let url = format!("{}/{name}", bucket.endpoint(bucket.port()));
        let upload = format!(
            r#"curl -fsS -X PUT -H 'Content-Type: application/octet-stream' --data-binary @- "{url}/${{TAR_FILENAME#./}}""#
        );
        let status = Command::new("tar").args(["--extract", "--to-command", &upload, "--file"]).arg(archive).status();
        assert!(status.expect("tar starts").success(), "cannot upload {}", archive.display());
        bucket
    }

    /// The port of its server at 127.0.0.1.
    pub fn port(&self) -> u16 {
        match self.provider {
            CloudProvider::S3 => Moto::shared().s3,
            CloudProvider::Gcs => Moto::shared().gcs,
            CloudProvider::Azure => Azurite::shared().port,
        }
    }

    /// Returns the port on 127.0.0.1 of the fake metadata service, which issues role credentials for S3 and tokens for
    /// Google.
    pub fn metadata_port() -> u16 {
        Moto::shared().metadata
    }

    /// Returns the endpoint URL for clients that connect to `port`, which is the server's or a proxy's.
    pub fn endpoint(&self, port: u16) -> String {
        let account =
            if self.provider == CloudProvider::Azure { format!("/{}", AZURITE.account) } else { String::new() };
        format!("http://127.0.0.1:{port}{account}")
    }

    /// Returns the key id and the secret. For Google, the secret is a service account's key file.
    pub fn keys(&self) -> (&'static str, &'static str) {
        match self.provider {
            CloudProvider::S3 => ("id", "secret"),
            CloudProvider::Gcs => ("", &Moto::shared().account),
            CloudProvider::Azure => (AZURITE.account, AZURITE.key),
        }
    }

    /// Removes the bucket, which must be empty.
    pub fn remove(&self) {
        self.curl(&["-X", "DELETE"], "", "");
    }

    /// How many objects it has.
    pub fn objects(&self) -> usize {
        // moto lists its objects without a lock, so it can fail while another request changes them.
        let list = self.curl(&["--retry", "3"], "?list-type=2", "comp=list&");
        list.matches("<Key>").count() + list.matches("<Blob>").count()
    }

    /// Counts unfinished multipart uploads. Azure does not list them, and drops them after a week.
    pub fn uploads(&self) -> usize {
        if self.provider == CloudProvider::Azure {
            0
        } else {
            self.curl(&[], "?uploads", "").matches("<UploadId>").count()
        }
    }

    /// Sends a request with full permissions. Azure gets `azure_query` instead of `query`.
    fn curl(&self, options: &[&str], query: &str, azure_query: &str) -> String {
        let name = &self.name;
        let url = match self.provider {
            CloudProvider::Azure => {
                format!("{}/{name}?restype=container&{azure_query}{}", self.endpoint(self.port()), AZURITE.token)
            }
            // The S3 port serves Google's buckets too, and needs no signature.
            CloudProvider::S3 | CloudProvider::Gcs => format!("http://127.0.0.1:{}/{name}{query}", Moto::shared().s3),
        };
        let mut command = Command::new("curl");
        let output = command.args(["-sS", "--fail-with-body"]).args(options).arg(&url).output();
        let output = output.expect("curl starts: script/setup installs it");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{url}: {text}{}", String::from_utf8_lossy(&output.stderr));
        text
    }
}
