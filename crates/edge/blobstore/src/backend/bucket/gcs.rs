//! Buckets of Google Cloud Storage.

use flynn_types::secret::Secret;
use object_store::RetryConfig;
use object_store::gcp::GoogleCloudStorageBuilder;
use url::Url;

use super::connection::Connector;
use super::{Bucket, client};
use crate::backend::settings::{ParameterReader, SettingsError};

/// A bucket and how to use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Gcs {
    pub(crate) bucket: String,
    /// A service account's JSON key file. It signs requests locally, without a token server. `None` uses the machine's
    /// attached account, with tokens from the metadata service.
    pub(crate) key: Option<Secret>,
    /// `None` is Google.
    pub(crate) endpoint: Option<Url>,
}

impl Gcs {
    pub(crate) fn read(parameters: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        // The attached account is opt-in. Otherwise a forgotten key would make us wait for a missing metadata service.
        let key = match parameters.text("key") {
            None if parameters.text("attached_service_account") == Some("true") => None,
            None => return Err(parameters.missing("key, or attached_service_account=true")),
            Some(key) => Some(Secret::from(key)),
        };
        Ok(Self { bucket: parameters.required("bucket")?.to_owned(), key, endpoint: parameters.endpoint()? })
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
            builder = builder.with_service_account_key(key.expose());
        }
        // Within a bucket, a copy of any size only adds a reference.
        let bucket = Bucket::new(builder.build()?, u64::MAX);
        // Without a key, Google would have to sign the URLs, for which the account needs one more role.
        Ok(if self.key.is_some() { bucket } else { Bucket { signer: None, ..bucket } })
    }
}
