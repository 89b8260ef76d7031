//! Containers of Azure's blob storage.

use object_store::RetryConfig;
use object_store::azure::MicrosoftAzureBuilder;
use url::Url;

use super::connection::Connector;
use super::{Bucket, client};
use crate::backend::settings::{ParameterReader, Secret, SettingsError};

/// A container and how to use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Azure {
    pub(crate) container: String,
    pub(crate) account: String,
    pub(crate) key: Secret,
    /// Of the account; `None` is `https://<account>.blob.core.windows.net`.
    pub(crate) endpoint: Option<Url>,
}

impl Azure {
    pub(crate) fn read(said: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        Ok(Self {
            container: said.needed("container")?.to_owned(),
            account: said.needed("account_name")?.to_owned(),
            key: Secret::new(said.needed("account_key")?),
            endpoint: said.endpoint()?,
        })
    }

    pub(super) fn connect(&self, retry: RetryConfig) -> object_store::Result<Bucket> {
        let mut builder = MicrosoftAzureBuilder::new()
            .with_container_name(&self.container)
            .with_account(&self.account)
            .with_access_key(self.key.text())
            .with_retry(retry)
            .with_http_connector(Connector)
            .with_client_options(client(self.endpoint.as_ref()));
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_endpoint(endpoint.as_str().trim_end_matches('/').to_owned());
        }
        // The store copies when it likes, and its client does not tell when that has ended: contents pass through here.
        Ok(Bucket::new(builder.build()?, 0))
    }
}
