//! Containers of Azure's blob storage.

use flynn_types::secret::Secret;
use object_store::RetryConfig;
use object_store::azure::MicrosoftAzureBuilder;
use url::Url;

use super::connection::Connector;
use super::{Bucket, client};
use crate::backend::settings::{ParameterReader, SettingsError};

/// A container and how to use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Azure {
    pub(crate) container: String,
    pub(crate) account: String,
    pub(crate) key: Secret,
    /// The account's endpoint; `None` is `https://<account>.blob.core.windows.net`.
    pub(crate) endpoint: Option<Url>,
}

impl Azure {
    pub(crate) fn read(parameters: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        Ok(Self {
            container: parameters.required("container")?.to_owned(),
            account: parameters.required("account_name")?.to_owned(),
            key: Secret::from(parameters.required("account_key")?),
            endpoint: parameters.endpoint()?,
        })
    }

    pub(super) fn connect(&self, retry: RetryConfig) -> object_store::Result<Bucket> {
        let mut builder = MicrosoftAzureBuilder::new()
            .with_container_name(&self.container)
            .with_account(&self.account)
            .with_access_key(self.key.expose())
            .with_retry(retry)
            .with_http_connector(Connector)
            .with_client_options(client(self.endpoint.as_ref()));
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_endpoint(endpoint.as_str().trim_end_matches('/').to_owned());
        }
        // Azure copies asynchronously and the client does not report completion, so we stream all copies ourselves.
        Ok(Bucket::new(builder.build()?, 0))
    }
}
