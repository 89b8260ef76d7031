//! Makes the client of a destination's store.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use flynn_types::backup::Destination;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStore, RetryConfig};

/// For one part of an upload or download.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

struct Variables<'a>(&'a Destination);

impl Variables<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.env.expose().get(name).map(String::as_str)
    }

    fn require(&self, name: &str) -> io::Result<&str> {
        self.get(name).ok_or_else(|| io::Error::other(format!("{} needs the variable {name}", self.0.url)))
    }

    fn endpoint(&self, name: &str) -> Option<String> {
        let endpoint = self.get(name)?.trim_end_matches('/');
        Some(if endpoint.contains("://") { endpoint.to_owned() } else { format!("https://{endpoint}") })
    }
}

pub(crate) fn connect(destination: &Destination) -> io::Result<Arc<dyn ObjectStore>> {
    let (scheme, rest) = destination.url.split_once("://").unwrap_or_default();
    let (bucket, folder) = rest.split_once('/').unwrap_or((rest, ""));
    let is_name =
        !bucket.is_empty() && bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));

    let variables = Variables(destination);
    let store = match scheme {
        "s3" if is_name => s3(bucket, &variables)?,
        "gs" if is_name => google(bucket, &variables)?,
        "az" if is_name => azure(bucket, &variables)?,
        _ => {
            return Err(io::Error::other(
                "a destination is s3://BUCKET/FOLDER, gs://BUCKET/FOLDER or az://CONTAINER/FOLDER",
            ));
        }
    };
    Ok(Arc::new(PrefixStore::new(store, Path::parse(folder).map_err(io::Error::other)?)))
}

fn options() -> ClientOptions {
    ClientOptions::new().with_timeout(REQUEST_TIMEOUT).with_allow_http(true)
}

fn retry() -> RetryConfig {
    RetryConfig { retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() }
}

fn s3(bucket: &str, variables: &Variables<'_>) -> io::Result<Box<dyn ObjectStore>> {
    // Not all compatible stores have bulk deletes.
    let mut builder = AmazonS3Builder::new().with_bucket_name(bucket).with_disable_bulk_delete(true);
    builder = match variables.endpoint("S3_ENDPOINT") {
        Some(endpoint) => {
            builder.with_endpoint(endpoint).with_region(variables.get("S3_REGION").unwrap_or("us-east-1"))
        }
        None => builder
            .with_region(variables.require("S3_REGION")?)
            .with_virtual_hosted_style_request(!bucket.contains('.')),
    };

    // The machine's role is opt-in. Otherwise forgotten keys would make us wait for a metadata service.
    if variables.get("S3_EC2_ROLE") != Some("true") {
        builder = builder.with_access_key_id(variables.require("AWS_ACCESS_KEY_ID")?);
        builder = builder.with_secret_access_key(variables.require("AWS_SECRET_ACCESS_KEY")?);
        if let Some(token) = variables.get("AWS_SESSION_TOKEN") {
            builder = builder.with_token(token);
        }
    }
    Ok(Box::new(builder.with_client_options(options()).with_retry(retry()).build()?))
}

fn google(bucket: &str, variables: &Variables<'_>) -> io::Result<Box<dyn ObjectStore>> {
    let mut builder = GoogleCloudStorageBuilder::new().with_bucket_name(bucket);
    if let Some(endpoint) = variables.endpoint("GCS_ENDPOINT") {
        builder = builder.with_base_url(&endpoint);
    }
    if variables.get("GCS_ATTACHED_SERVICE_ACCOUNT") != Some("true") {
        builder = builder.with_service_account_key(variables.require("GCS_CREDENTIALS")?);
    }
    Ok(Box::new(builder.with_client_options(options()).with_retry(retry()).build()?))
}

fn azure(container: &str, variables: &Variables<'_>) -> io::Result<Box<dyn ObjectStore>> {
    let mut builder = MicrosoftAzureBuilder::new()
        .with_container_name(container)
        .with_account(variables.require("AZURE_STORAGE_ACCOUNT")?)
        .with_access_key(variables.require("AZURE_STORAGE_KEY")?);
    if let Some(endpoint) = variables.endpoint("AZURE_ENDPOINT") {
        builder = builder.with_endpoint(endpoint);
    }
    Ok(Box::new(builder.with_client_options(options()).with_retry(retry()).build()?))
}
