//! Buckets of S3, and of stores that speak its language.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use flynn_http::Client;
use http::{Method, Request, header};
use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::signer::Signer as _;
use url::Url;

use super::connection::Connector;
use super::{Bucket, SIGNED_URL_TTL, client, retry};
use crate::backend::settings::{ParameterReader, Parameters, Secret, SettingsError};

/// Region of stores that have none, and the one that Go's client of Minio takes.
const REGION: &str = "us-east-1";
/// What a store copies itself; it refuses more, and the content passes through here.
const COPIED: u64 = 5 * 1024 * 1024 * 1024;
/// Longest answer that is read where a bucket is made.
const MAX_ANSWER: usize = 64 * 1024;
/// What platforms of Amazon tell a program of the role that it has. The parameters of a backend have them in small letters.
const ROLE: [(&str, AmazonS3ConfigKey); 7] = [
    ("AWS_ROLE_ARN", AmazonS3ConfigKey::RoleArn),
    ("AWS_ROLE_SESSION_NAME", AmazonS3ConfigKey::RoleSessionName),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", AmazonS3ConfigKey::WebIdentityTokenFile),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", AmazonS3ConfigKey::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", AmazonS3ConfigKey::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", AmazonS3ConfigKey::ContainerAuthorizationTokenFile),
    (METADATA, AmazonS3ConfigKey::MetadataEndpoint),
];
/// Says where the machine's metadata is, not that it has a role.
const METADATA: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";

/// A bucket and how to use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct S3 {
    pub(crate) bucket: String,
    pub(crate) region: String,
    /// `None` is Amazon.
    pub(crate) endpoint: Option<Url>,
    /// Whether the bucket's name is put before the endpoint's, and not into the path. At Amazon, it always is.
    pub(crate) virtual_hosted: bool,
    pub(crate) keys: Keys,
    /// Whether a bucket that is missing is made.
    pub(crate) make: bool,
}

/// Who we are to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    Given {
        id: String,
        secret: Secret,
        token: Option<Secret>,
    },
    /// The platform says it: these settings of it, or else the machine's metadata.
    Role(Vec<(AmazonS3ConfigKey, String)>),
}

impl Keys {
    /// Whether they come from the metadata of the machine.
    pub(super) fn are_of_machine(&self) -> bool {
        matches!(self, Self::Role(told) if told.iter().all(|(key, _)| *key == AmazonS3ConfigKey::MetadataEndpoint))
    }
}

/// Adds to a backend without keys what the platform tells of our role.
pub(crate) fn add_platform(parameters: &mut Parameters, vars: &BTreeMap<String, String>) {
    let is_s3 = matches!(parameters.get("backend").map(String::as_str), Some("s3" | "minio"));
    if is_s3 && !parameters.contains_key("access_key_id") && !parameters.contains_key("secret_access_key") {
        for (variable, _) in ROLE {
            if let Some(value) = vars.get(variable) {
                parameters.entry(variable.to_lowercase()).or_insert_with(|| value.clone());
            }
        }
    }
}

impl S3 {
    pub(crate) fn read(said: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        let endpoint = said.endpoint()?;
        let region = said.text("region").or(said.text("location")).or(endpoint.as_ref().map(|_| REGION));
        let virtual_hosted = match said.text("addressing_style") {
            None | Some("auto" | "path") => false,
            Some("virtual") if endpoint.as_ref().is_none_or(|url| url.domain().is_some()) => true,
            Some(style) => return Err(said.refuses("addressing_style", style, "path, or virtual with a host's name")),
        };
        Ok(Self {
            bucket: said.needed("bucket")?.to_owned(),
            virtual_hosted,
            region: region.ok_or_else(|| said.misses("region"))?.to_owned(),
            endpoint,
            keys: Keys::read(said)?,
            make: false,
        })
    }

    /// Like [`S3::read`] for `backend=minio`, which has an endpoint and makes its bucket.
    pub(crate) fn read_minio(said: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        said.needed("endpoint")?;
        Ok(Self { make: true, ..Self::read(said)? })
    }

    pub(super) fn connect(&self, retry: RetryConfig) -> object_store::Result<Bucket> {
        Ok(Bucket::new(self.client(retry)?, COPIED))
    }

    fn client(&self, retry: RetryConfig) -> object_store::Result<AmazonS3> {
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&self.bucket)
            .with_region(&self.region)
            // One by one: not all that speak S3 can remove several at once.
            .with_disable_bulk_delete(true)
            .with_retry(retry)
            .with_http_connector(Connector)
            .with_client_options(client(self.endpoint.as_ref()));
        builder = match &self.endpoint {
            Some(endpoint) if self.virtual_hosted => {
                let mut endpoint = endpoint.clone();
                let host = format!("{}.{}", self.bucket, endpoint.host_str().unwrap_or_default());
                endpoint.set_host(Some(&host)).map_err(|err| object_store::Error::Generic {
                    store: "S3",
                    source: format!("the host {host}: {err}").into(),
                })?;
                let builder = builder.with_endpoint(endpoint.as_str().trim_end_matches('/'));
                builder.with_virtual_hosted_style_request(true)
            }
            Some(endpoint) => builder.with_endpoint(endpoint.as_str().trim_end_matches('/')),
            // As Amazon wants it since 2020; a name with dots would not fit the certificate.
            None if self.bucket.contains('.') => builder,
            None => {
                let endpoint = format!("https://{}.{}", self.bucket, amazon(&self.region));
                builder.with_endpoint(endpoint).with_virtual_hosted_style_request(true)
            }
        };
        builder = match &self.keys {
            Keys::Given { id, secret, token } => {
                let builder = builder.with_access_key_id(id).with_secret_access_key(secret.text());
                token.iter().fold(builder, |builder, token| builder.with_token(token.text()))
            }
            Keys::Role(told) => told.iter().fold(builder, |builder, (key, value)| builder.with_config(*key, value)),
        };
        builder.build()
    }

    /// Makes the bucket. The client knows no request for that: an address is signed for one.
    pub(super) async fn make(&self) -> Result<(), String> {
        let causes = |err: &dyn std::error::Error| flynn_types::error::with_causes(err);
        let client = Arc::new(self.client(retry()).map_err(|err| causes(&err))?);
        let url = client.signed_url(Method::PUT, &Path::default(), SIGNED_URL_TTL).await.map_err(|err| causes(&err))?;
        let request = Request::put(url.as_str()).header(header::CONTENT_LENGTH, 0).body(Bytes::new());
        let request = request.map_err(|err| causes(&err))?;
        let answer = Client::new("").send_as_is(request, MAX_ANSWER).await.map_err(|err| causes(&err))?;
        match answer.status() {
            status if status.is_success() => Ok(()),
            status => Err(format!("{status}: {}", String::from_utf8_lossy(answer.body()).escape_debug())),
        }
    }
}

impl Keys {
    fn read(said: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        if said.text("access_key_id").is_none() && said.text("secret_access_key").is_none() {
            return Self::role(said);
        }
        Ok(Self::Given {
            id: said.needed("access_key_id")?.to_owned(),
            secret: Secret::new(said.needed("secret_access_key")?),
            token: said.text("session_token").map(Secret::new),
        })
    }

    /// Without keys somebody must have said that there is a role: else the machine's metadata would be waited for in vain.
    fn role(said: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        let told =
            ROLE.iter().filter_map(|(variable, key)| Some((*key, said.text(&variable.to_lowercase())?.to_owned())));
        match told.collect::<Vec<_>>() {
            told if told.iter().all(|(key, _)| *key == AmazonS3ConfigKey::MetadataEndpoint)
                && said.text("ec2_role") != Some("true") =>
            {
                Err(said.misses("access_key_id and secret_access_key, or ec2_role=true"))
            }
            told => Ok(Self::Role(told)),
        }
    }
}

/// The host that a bucket's name is put before.
fn amazon(region: &str) -> String {
    match region {
        "us-east-1" => "s3.amazonaws.com".to_owned(),
        region if region.starts_with("cn-") => format!("s3.{region}.amazonaws.com.cn"),
        region if region.starts_with("eusc-") => format!("s3.{region}.amazonaws.eu"),
        region => format!("s3.{region}.amazonaws.com"),
    }
}
