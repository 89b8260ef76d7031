//! Buckets of Google Cloud Storage.

use object_store::RetryConfig;
use object_store::gcp::GoogleCloudStorageBuilder;
use url::Url;

use super::connection::Connector;
use super::{Bucket, client};
use crate::backend::settings::{ParameterReader, Secret, SettingsError};

/// A bucket and how to use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Gcs {
    pub(crate) bucket: String,
    /// The key file of a service account, as Google gives it out. It signs requests itself: nobody is asked for tokens. `None`
    /// is the account that is attached to the machine, whose metadata gives tokens.
    pub(crate) key: Option<Secret>,
    /// `None` is Google.
    pub(crate) endpoint: Option<Url>,
}

impl Gcs {
    pub(crate) fn read(said: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        // Somebody must have said that there is one: else the machine's metadata would be waited for in vain.
        let key = match said.text("key") {
            None if said.text("attached_service_account") == Some("true") => None,
            None => return Err(said.misses("key, or attached_service_account=true")),
            Some(key) => Some(Secret::new(key)),
        };
        Ok(Self { bucket: said.needed("bucket")?.to_owned(), key, endpoint: said.endpoint()? })
    }

    pub(super) fn connect(&self, retry: RetryConfig) -> object_store::Result<Bucket> {
        let mut builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(&self.bucket)
            .with_retry(retry)
            .with_http_connector(Connector)
            .with_client_options(client(self.endpoint.as_ref()));
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_base_url(endpoint.as_str().trim_end_matches('/'));
        }
        if let Some(key) = &self.key {
            builder = builder.with_service_account_key(key.text());
        }
        // Within a bucket, a copy of any size is a second entry.
        let bucket = Bucket::new(builder.build()?, u64::MAX);
        // Addresses would have to be signed by Google, for which the account needs one more role.
        Ok(if self.key.is_some() { bucket } else { Bucket { signer: None, ..bucket } })
    }
}
