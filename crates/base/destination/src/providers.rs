//! Reads the location of a bucket from a destination's URL and variables, and makes its client.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use flynn_bucket::{AddressingStyle, Azure, Credentials, Gcs, Location, S3};
use flynn_types::backup::Destination;
use flynn_types::secret::Secret;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, RetryConfig};
use url::Url;

/// For one part of an upload or download. A part of 8 MiB then needs only 0.2 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// The library counts this from the start of the first attempt, so it must outlast a request that hangs.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3 * REQUEST_TIMEOUT.as_secs());

/// How long a client repeats a request while the store is unreachable, or answers with an error of its own.
#[derive(Clone, Copy)]
pub(crate) enum Retries {
    /// For some seconds. Either a person waits for the answer, or the work is repeated soon anyway.
    Brief,
    /// For 30 to 60 seconds, which outlasts a restart of the store.
    Long,
}

impl Retries {
    fn config(self) -> RetryConfig {
        let steady =
            BackoffConfig { init_backoff: Duration::from_secs(2), max_backoff: Duration::from_secs(4), base: 2.0 };
        let (max_retries, backoff) = match self {
            Self::Brief => (8, BackoffConfig::default()),
            Self::Long => (15, steady),
        };
        RetryConfig { retry_timeout: RETRY_TIMEOUT, max_retries, backoff }
    }
}

struct Variables<'a>(&'a Destination);

impl Variables<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.env.expose().get(name).map(String::as_str)
    }

    fn require(&self, name: &str) -> io::Result<&str> {
        self.get(name).ok_or_else(|| io::Error::other(format!("{} needs the variable {name}", self.0.url)))
    }

    fn endpoint(&self, name: &str) -> io::Result<Option<Url>> {
        let Some(text) = self.get(name) else { return Ok(None) };
        match flynn_bucket::parse_endpoint(text, "https") {
            Some(url) => Ok(Some(url)),
            None => Err(io::Error::other(format!("the variable {name} must be an HTTP or HTTPS URL"))),
        }
    }
}

/// Only Amazon is known to take checksums of uploads.
pub(crate) fn connect(destination: &Destination, retries: Retries) -> io::Result<Arc<dyn ObjectStore>> {
    connect_with(destination, retries, |s3| s3.endpoint.is_none())
}

pub(crate) fn connect_with_checksums(destination: &Destination, retries: Retries) -> io::Result<Arc<dyn ObjectStore>> {
    connect_with(destination, retries, |_| true)
}

fn connect_with(
    destination: &Destination,
    retries: Retries,
    gets_checksums: fn(&S3) -> bool,
) -> io::Result<Arc<dyn ObjectStore>> {
    let (location, folder) = locate(destination)?;
    let options = ClientOptions::new().with_timeout(REQUEST_TIMEOUT);
    let retry = retries.config();

    let client = match &location {
        Location::S3(s3) if gets_checksums(s3) => s3.connect_with_checksums(options, retry)?,
        _ => location.connect(options, retry)?,
    };
    Ok(Arc::new(PrefixStore::new(client.store, folder)))
}

/// Returns the bucket, and the folder in it.
fn locate(destination: &Destination) -> io::Result<(Location, Path)> {
    let (scheme, rest) = destination.url.split_once("://").unwrap_or_default();
    let (bucket, folder) = rest.split_once('/').unwrap_or((rest, ""));
    let is_name =
        !bucket.is_empty() && bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));

    let variables = Variables(destination);
    let location = match scheme {
        "s3" if is_name => Location::S3(s3(bucket, &variables)?),
        "gs" if is_name => Location::Gcs(google(bucket, &variables)?),
        "az" if is_name => Location::Azure(azure(bucket, &variables)?),
        _ => {
            return Err(io::Error::other(
                "a destination is s3://BUCKET/FOLDER, gs://BUCKET/FOLDER or az://CONTAINER/FOLDER",
            ));
        }
    };
    Ok((location, Path::parse(folder).map_err(io::Error::other)?))
}

fn s3(bucket: &str, variables: &Variables<'_>) -> io::Result<S3> {
    let endpoint = variables.endpoint("S3_ENDPOINT")?;
    let region = match endpoint {
        Some(_) => variables.get("S3_REGION").unwrap_or(S3::DEFAULT_REGION),
        None => variables.require("S3_REGION")?,
    };

    let style = variables.get("S3_ADDRESSING_STYLE").unwrap_or("auto");
    let Some(addressing_style) = AddressingStyle::parse(style, endpoint.as_ref()) else {
        let expected = AddressingStyle::EXPECTED;
        return Err(io::Error::other(format!("the variable S3_ADDRESSING_STYLE must be {expected}")));
    };

    // The machine's role is opt-in. Otherwise forgotten keys would make us wait for a metadata service.
    let keys = match variables.get("S3_EC2_ROLE") {
        Some("true") => Credentials::Role(Vec::new()),
        _ => Credentials::Static {
            id: variables.require("AWS_ACCESS_KEY_ID")?.to_owned(),
            secret: Secret::from(variables.require("AWS_SECRET_ACCESS_KEY")?),
            token: variables.get("AWS_SESSION_TOKEN").map(Secret::from),
        },
    };
    Ok(S3 { bucket: bucket.to_owned(), region: region.to_owned(), endpoint, addressing_style, keys })
}

fn google(bucket: &str, variables: &Variables<'_>) -> io::Result<Gcs> {
    let key = match variables.get("GCS_ATTACHED_SERVICE_ACCOUNT") {
        Some("true") => None,
        _ => Some(Secret::from(variables.require("GCS_CREDENTIALS")?)),
    };
    Ok(Gcs { bucket: bucket.to_owned(), key, endpoint: variables.endpoint("GCS_ENDPOINT")? })
}

fn azure(container: &str, variables: &Variables<'_>) -> io::Result<Azure> {
    Ok(Azure {
        container: container.to_owned(),
        account: variables.require("AZURE_STORAGE_ACCOUNT")?.to_owned(),
        key: Secret::from(variables.require("AZURE_STORAGE_KEY")?),
        endpoint: variables.endpoint("AZURE_ENDPOINT")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addressing_style(endpoint: &str, style: &str) -> Result<AddressingStyle, String> {
        let destination = Destination::from_vars("s3://backups/shop", "key".into(), |name| match name {
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("secret".to_owned()),
            "S3_ENDPOINT" => Some(endpoint.to_owned()),
            "S3_ADDRESSING_STYLE" => Some(style.to_owned()),
            _ => None,
        });
        let bucket = s3("backups", &Variables(&destination)).map_err(|err| err.to_string())?;
        Ok(bucket.addressing_style)
    }

    #[test]
    fn a_store_with_a_host_name_can_have_the_bucket_in_front_of_it() {
        assert_eq!(addressing_style("oss.example", ""), Ok(AddressingStyle::Path));
        assert_eq!(addressing_style("oss.example", "virtual"), Ok(AddressingStyle::Virtual));

        let refusal = "the variable S3_ADDRESSING_STYLE must be path, or virtual with a host's name";
        assert_eq!(addressing_style("192.0.2.1", "virtual"), Err(refusal.to_owned()));
        assert_eq!(addressing_style("oss.example", "host"), Err(refusal.to_owned()));
    }
}
