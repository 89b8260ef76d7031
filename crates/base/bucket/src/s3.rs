//! Buckets of S3 and S3-compatible stores.

use flynn_types::secret::Secret;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::{ClientOptions, RetryConfig};
use url::Url;

use crate::connection::Connector;
use crate::{Client, with_scheme_of, without_slash};

/// The largest server-side copy that S3 accepts.
const MAX_COPY_SIZE: u64 = 5 * 1024 * 1024 * 1024;

/// A bucket and how to use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3 {
    pub bucket: String,
    pub region: String,
    /// `None` is Amazon.
    pub endpoint: Option<Url>,
    /// Applies only to a custom endpoint. At Amazon, the bucket's name decides.
    pub addressing_style: AddressingStyle,
    pub keys: Credentials,
}

/// Where a request names its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressingStyle {
    /// `https://HOST/BUCKET/OBJECT`
    Path,
    /// `https://BUCKET.HOST/OBJECT`
    Virtual,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    Static {
        id: String,
        secret: Secret,
        token: Option<Secret>,
    },
    /// An IAM role, from these settings or else from the instance metadata.
    Role(Vec<(AmazonS3ConfigKey, String)>),
}

impl AddressingStyle {
    /// The values that [`AddressingStyle::parse`] takes, for error messages.
    pub const EXPECTED: &str = "path, or virtual with a host's name";

    /// Parses the values of the AWS CLI's `addressing_style`. An IP address cannot have the bucket's name in front of it.
    pub fn parse(text: &str, endpoint: Option<&Url>) -> Option<Self> {
        let has_host_name = endpoint.is_none_or(|url| url.domain().is_some());
        match text {
            "auto" | "path" => Some(Self::Path),
            "virtual" if has_host_name => Some(Self::Virtual),
            _ => None,
        }
    }
}

impl Credentials {
    /// Whether the keys come from EC2's metadata service. A setting that only locates that service names no other source.
    pub fn use_instance_metadata(&self) -> bool {
        matches!(self, Self::Role(role) if role.iter().all(|(key, _)| *key == AmazonS3ConfigKey::MetadataEndpoint))
    }
}

impl S3 {
    /// The region for stores without regions; also the default of Go's Minio client.
    pub const DEFAULT_REGION: &str = "us-east-1";

    pub(crate) fn connect(&self, options: ClientOptions, retry: RetryConfig) -> object_store::Result<Client> {
        self.connect_with(AmazonS3Builder::new(), options, retry)
    }

    /// Returns a client whose uploads carry `x-amz-checksum-sha256`. Object Lock requires that, but some stores refuse it.
    pub fn connect_with_checksums(&self, options: ClientOptions, retry: RetryConfig) -> object_store::Result<Client> {
        let options = with_scheme_of(self.endpoint.as_ref(), options);
        self.connect_with(AmazonS3Builder::new().with_checksum_algorithm(Checksum::SHA256), options, retry)
    }

    fn connect_with(
        &self,
        builder: AmazonS3Builder,
        options: ClientOptions,
        retry: RetryConfig,
    ) -> object_store::Result<Client> {
        let builder = builder
            .with_bucket_name(&self.bucket)
            .with_region(&self.region)
            // Not all S3-compatible stores support bulk deletes.
            .with_disable_bulk_delete(true)
            .with_retry(retry)
            .with_http_connector(Connector)
            .with_client_options(options);
        let builder = self.add_endpoint(builder)?;
        let builder = self.add_credentials(builder);
        Ok(Client::new(builder.build()?, MAX_COPY_SIZE))
    }

    fn add_endpoint(&self, builder: AmazonS3Builder) -> object_store::Result<AmazonS3Builder> {
        let Some(endpoint) = &self.endpoint else {
            // Amazon prefers virtual-hosted style since 2020, but a name with dots would not match the certificate.
            if self.bucket.contains('.') {
                return Ok(builder);
            }
            let endpoint = format!("https://{}.{}", self.bucket, aws_host(&self.region));
            return Ok(builder.with_endpoint(endpoint).with_virtual_hosted_style_request(true));
        };
        if self.addressing_style == AddressingStyle::Path {
            return Ok(builder.with_endpoint(without_slash(endpoint)));
        }

        // The library expects the bucket's name in the endpoint already.
        let host = format!("{}.{}", self.bucket, endpoint.host_str().unwrap_or_default());
        let mut endpoint = endpoint.clone();
        if let Err(err) = endpoint.set_host(Some(&host)) {
            return Err(object_store::Error::Generic { store: "S3", source: format!("the host {host}: {err}").into() });
        }
        Ok(builder.with_endpoint(without_slash(&endpoint)).with_virtual_hosted_style_request(true))
    }

    fn add_credentials(&self, mut builder: AmazonS3Builder) -> AmazonS3Builder {
        match &self.keys {
            Credentials::Static { id, secret, token } => {
                builder = builder.with_access_key_id(id).with_secret_access_key(secret.expose());
                if let Some(token) = token {
                    builder = builder.with_token(token.expose());
                }
            }
            Credentials::Role(settings) => {
                for (key, value) in settings {
                    builder = builder.with_config(*key, value);
                }
            }
        }
        builder
    }
}

/// Returns the S3 host name of a region.
fn aws_host(region: &str) -> String {
    match region {
        "us-east-1" => "s3.amazonaws.com".to_owned(),
        region if region.starts_with("cn-") => format!("s3.{region}.amazonaws.com.cn"),
        region if region.starts_with("eusc-") => format!("s3.{region}.amazonaws.eu"),
        region => format!("s3.{region}.amazonaws.com"),
    }
}
