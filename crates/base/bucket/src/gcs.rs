//! Buckets of Google Cloud Storage.

use flynn_types::secret::Secret;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ClientOptions, RetryConfig};
use url::Url;

use crate::connection::Connector;
use crate::{Client, without_slash};

/// Within a bucket, a copy of any size only adds a reference.
const MAX_COPY_SIZE: u64 = u64::MAX;

/// A bucket and how to use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gcs {
    pub bucket: String,
    /// A service account's JSON key file. It signs requests locally, without a token server. `None` uses the machine's
    /// attached account, with tokens from the metadata service.
    pub key: Option<Secret>,
    /// `None` is Google.
    pub endpoint: Option<Url>,
}

impl Gcs {
    pub(crate) fn connect(&self, options: ClientOptions, retry: RetryConfig) -> object_store::Result<Client> {
        let mut builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(&self.bucket)
            .with_retry(retry)
            // Bulk deletes go to Google's JSON API, which compatible services and proxies may lack.
            .with_disable_bulk_delete(true)
            .with_http_connector(Connector)
            .with_client_options(options);
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_base_url(without_slash(endpoint));
        }
        if let Some(key) = &self.key {
            builder = builder.with_service_account_key(key.expose());
        }

        let mut client = Client::new(builder.build()?, MAX_COPY_SIZE);
        if self.key.is_none() {
            // Google would have to sign the URLs, for which the account needs one more role.
            client.signer = None;
        }
        Ok(client)
    }
}
