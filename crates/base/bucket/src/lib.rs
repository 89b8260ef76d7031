//! Makes clients for buckets of S3, Google Cloud Storage and Azure.
//!
//! A [`Location`] says where a bucket is, and which credentials open it. The blob store and the destination of backups each
//! read one from their own settings, and choose their own timeouts. The addresses of the stores, and the requests that are
//! retried, are the same for both.
//!
//! **Invariant:** [`Location::connect`] sends no request.

#![forbid(unsafe_code)]

mod azure;
mod connection;
mod gcs;
mod s3;

use std::sync::Arc;

pub use azure::Azure;
pub use gcs::Gcs;
use object_store::signer::Signer;
use object_store::{ClientOptions, ObjectStore, RetryConfig};
pub use s3::{AddressingStyle, Credentials, S3};
use url::Url;

/// Where a bucket is, and how to use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    S3(S3),
    Gcs(Gcs),
    Azure(Azure),
}

/// The client of one bucket. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    pub store: Arc<dyn ObjectStore>,
    /// `None` if the credentials cannot sign URLs.
    pub signer: Option<Arc<dyn Signer>>,
    /// The store copies objects of up to this many bytes by itself. The caller streams larger ones.
    pub max_copy_size: u64,
}

impl Location {
    /// Returns the name of the bucket, or of Azure's container.
    pub fn bucket(&self) -> &str {
        match self {
            Self::S3(s3) => &s3.bucket,
            Self::Gcs(gcs) => &gcs.bucket,
            Self::Azure(azure) => &azure.container,
        }
    }

    /// Returns `None` for the provider's own endpoint.
    pub fn endpoint(&self) -> Option<&Url> {
        match self {
            Self::S3(s3) => s3.endpoint.as_ref(),
            Self::Gcs(gcs) => gcs.endpoint.as_ref(),
            Self::Azure(azure) => azure.endpoint.as_ref(),
        }
    }

    /// Fails if the credentials are malformed.
    pub fn connect(&self, options: ClientOptions, retry: RetryConfig) -> object_store::Result<Client> {
        let options = with_scheme_of(self.endpoint(), options);
        match self {
            Self::S3(s3) => s3.connect(options, retry),
            Self::Gcs(gcs) => gcs.connect(options, retry),
            Self::Azure(azure) => azure.connect(options, retry),
        }
    }
}

impl Client {
    fn new(store: impl ObjectStore + Signer, max_copy_size: u64) -> Self {
        let store = Arc::new(store);
        Self { store: Arc::clone(&store) as _, signer: Some(store), max_copy_size }
    }
}

/// Parses the URL of a store, which may lack its scheme. Returns `None` unless it is an HTTP or HTTPS URL with a host.
pub fn parse_endpoint(text: &str, default_scheme: &str) -> Option<Url> {
    let text = if text.contains("://") { text.to_owned() } else { format!("{default_scheme}://{text}") };
    let url = Url::parse(&text).ok()?;
    (matches!(url.scheme(), "http" | "https") && url.has_host()).then_some(url)
}

/// Only an endpoint that names clear text gets it.
fn with_scheme_of(endpoint: Option<&Url>, options: ClientOptions) -> ClientOptions {
    options.with_allow_http(endpoint.is_some_and(|endpoint| endpoint.scheme() == "http"))
}

/// The library appends its own slash.
fn without_slash(endpoint: &Url) -> &str {
    endpoint.as_str().trim_end_matches('/')
}
