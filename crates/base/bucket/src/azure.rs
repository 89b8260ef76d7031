//! Containers of Azure's blob storage.

use flynn_types::secret::Secret;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::{ClientOptions, RetryConfig};
use url::Url;

use crate::connection::Connector;
use crate::{Client, without_slash};

/// Azure copies asynchronously and the library does not report completion, so callers stream all copies.
const MAX_COPY_SIZE: u64 = 0;

/// A container and how to use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Azure {
    pub container: String,
    pub account: String,
    pub key: Secret,
    /// The account's endpoint; `None` is `https://<account>.blob.core.windows.net`.
    pub endpoint: Option<Url>,
}

impl Azure {
    pub(crate) fn connect(&self, options: ClientOptions, retry: RetryConfig) -> object_store::Result<Client> {
        let mut builder = MicrosoftAzureBuilder::new()
            .with_container_name(&self.container)
            .with_account(&self.account)
            .with_access_key(self.key.expose())
            .with_retry(retry)
            .with_http_connector(Connector)
            .with_client_options(options);
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_endpoint(without_slash(endpoint).to_owned());
        }
        Ok(Client::new(builder.build()?, MAX_COPY_SIZE))
    }
}
