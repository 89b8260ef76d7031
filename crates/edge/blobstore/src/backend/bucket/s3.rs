//! Buckets of S3 and S3-compatible stores.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use flynn_http::Client;
use flynn_types::secret::Secret;
use http::{Method, Request, header};
use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::signer::Signer as _;
use url::Url;

use super::connection::Connector;
use super::{Bucket, SIGNED_URL_TTL, client, retry};
use crate::backend::settings::{ParameterReader, Parameters, SettingsError};

/// The region for stores without regions; also the default of Go's Minio client.
const DEFAULT_REGION: &str = "us-east-1";
/// The largest server-side copy that S3 accepts. We stream larger blobs ourselves.
const MAX_COPY_SIZE: u64 = 5 * 1024 * 1024 * 1024;
/// Limits the response to the request that creates a bucket.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// Environment variables by which AWS passes a role to a program. Backend parameters have the same names in lowercase.
const ROLE_VARS: [(&str, AmazonS3ConfigKey); 7] = [
    ("AWS_ROLE_ARN", AmazonS3ConfigKey::RoleArn),
    ("AWS_ROLE_SESSION_NAME", AmazonS3ConfigKey::RoleSessionName),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", AmazonS3ConfigKey::WebIdentityTokenFile),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", AmazonS3ConfigKey::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", AmazonS3ConfigKey::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", AmazonS3ConfigKey::ContainerAuthorizationTokenFile),
    (METADATA_VAR, AmazonS3ConfigKey::MetadataEndpoint),
];
/// Only locates the metadata service; it does not imply a role.
const METADATA_VAR: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";

/// A bucket and how to use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct S3 {
    pub(crate) bucket: String,
    pub(crate) region: String,
    /// `None` is Amazon.
    pub(crate) endpoint: Option<Url>,
    /// Whether the bucket's name goes into the host name of a custom endpoint instead of the path.
    pub(crate) virtual_hosted: bool,
    pub(crate) keys: Credentials,
    /// Whether to create the bucket if it is missing.
    pub(crate) create_missing: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Credentials {
    Static {
        id: String,
        secret: Secret,
        token: Option<Secret>,
    },
    /// An IAM role, from these settings or else from the instance metadata.
    Role(Vec<(AmazonS3ConfigKey, String)>),
}

impl Credentials {
    pub(super) fn use_instance_metadata(&self) -> bool {
        matches!(self, Self::Role(role) if role.iter().all(|(key, _)| *key == AmazonS3ConfigKey::MetadataEndpoint))
    }
}

/// Adds the role's environment variables to the parameters of an S3 backend that has no keys.
pub(crate) fn add_role_parameters(parameters: &mut Parameters, vars: &BTreeMap<String, String>) {
    let is_s3 = matches!(parameters.get("backend").map(String::as_str), Some("s3" | "minio"));
    if is_s3 && !parameters.contains_key("access_key_id") && !parameters.contains_key("secret_access_key") {
        for (variable, _) in ROLE_VARS {
            if let Some(value) = vars.get(variable) {
                parameters.entry(variable.to_lowercase()).or_insert_with(|| value.clone());
            }
        }
    }
}

impl S3 {
    pub(crate) fn read(parameters: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        let endpoint = parameters.endpoint()?;
        let region =
            parameters.text("region").or(parameters.text("location")).or(endpoint.as_ref().map(|_| DEFAULT_REGION));
        let virtual_hosted = match parameters.text("addressing_style") {
            None | Some("auto" | "path") => false,
            Some("virtual") if endpoint.as_ref().is_none_or(|url| url.domain().is_some()) => true,
            Some(style) => {
                return Err(parameters.invalid_value("addressing_style", style, "path, or virtual with a host's name"));
            }
        };
        Ok(Self {
            bucket: parameters.required("bucket")?.to_owned(),
            virtual_hosted,
            region: region.ok_or_else(|| parameters.missing("region"))?.to_owned(),
            endpoint,
            keys: Credentials::read(parameters)?,
            create_missing: false,
        })
    }

    /// Like [`S3::read`] for `backend=minio`, which has an endpoint and creates its bucket.
    pub(crate) fn read_minio(parameters: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        parameters.required("endpoint")?;
        Ok(Self { create_missing: true, ..Self::read(parameters)? })
    }

    pub(super) fn connect(&self, retry: RetryConfig) -> object_store::Result<Bucket> {
        Ok(Bucket::new(self.client(retry)?, MAX_COPY_SIZE))
    }

    fn client(&self, retry: RetryConfig) -> object_store::Result<AmazonS3> {
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&self.bucket)
            .with_region(&self.region)
            // Not all S3-compatible stores support bulk deletes.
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
            // Amazon prefers virtual-hosted style since 2020, but a name with dots would not match the certificate.
            None if self.bucket.contains('.') => builder,
            None => {
                let endpoint = format!("https://{}.{}", self.bucket, aws_host(&self.region));
                builder.with_endpoint(endpoint).with_virtual_hosted_style_request(true)
            }
        };
        builder = match &self.keys {
            Credentials::Static { id, secret, token } => {
                let builder = builder.with_access_key_id(id).with_secret_access_key(secret.expose());
                token.iter().fold(builder, |builder, token| builder.with_token(token.expose()))
            }
            Credentials::Role(role) => {
                role.iter().fold(builder, |builder, (key, value)| builder.with_config(*key, value))
            }
        };
        builder.build()
    }

    /// Creates the bucket. The client library has no such request, so this uses a signed URL.
    pub(super) async fn create_bucket(&self) -> Result<(), String> {
        let causes = |err: &dyn std::error::Error| flynn_types::error::with_causes(err);
        let client = Arc::new(self.client(retry()).map_err(|err| causes(&err))?);
        let url = client.signed_url(Method::PUT, &Path::default(), SIGNED_URL_TTL).await.map_err(|err| causes(&err))?;
        let request = Request::put(url.as_str()).header(header::CONTENT_LENGTH, 0).body(Bytes::new());
        let request = request.map_err(|err| causes(&err))?;
        let response = Client::new("").send_as_is(request, MAX_RESPONSE_BYTES).await.map_err(|err| causes(&err))?;
        match response.status() {
            status if status.is_success() => Ok(()),
            status => Err(format!("{status}: {}", String::from_utf8_lossy(response.body()).escape_debug())),
        }
    }
}

impl Credentials {
    fn read(parameters: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        if parameters.text("access_key_id").is_none() && parameters.text("secret_access_key").is_none() {
            return Self::role(parameters);
        }
        Ok(Self::Static {
            id: parameters.required("access_key_id")?.to_owned(),
            secret: Secret::from(parameters.required("secret_access_key")?),
            token: parameters.text("session_token").map(Secret::from),
        })
    }

    /// A role is opt-in. Otherwise forgotten keys would make us wait for a missing metadata service.
    fn role(parameters: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        let role = ROLE_VARS
            .iter()
            .filter_map(|(variable, key)| Some((*key, parameters.text(&variable.to_lowercase())?.to_owned())));
        match role.collect::<Vec<_>>() {
            role if role.iter().all(|(key, _)| *key == AmazonS3ConfigKey::MetadataEndpoint)
                && parameters.text("ec2_role") != Some("true") =>
            {
                Err(parameters.missing("access_key_id and secret_access_key, or ec2_role=true"))
            }
            role => Ok(Self::Role(role)),
        }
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
