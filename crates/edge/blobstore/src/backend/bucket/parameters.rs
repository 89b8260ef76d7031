//! Reads the location of a bucket from the parameters of a backend.

use std::collections::BTreeMap;

use flynn_bucket::{AddressingStyle, Azure, Credentials, Gcs, Location, S3};
use flynn_types::secret::Secret;
use object_store::aws::AmazonS3ConfigKey;

use super::Provider;
use crate::backend::settings::{ParameterReader, Parameters, SettingsError};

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

impl Provider {
    pub(crate) fn read_s3(parameters: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        let endpoint = parameters.endpoint()?;
        let style = parameters.text("addressing_style").unwrap_or("auto");
        let Some(addressing_style) = AddressingStyle::parse(style, endpoint.as_ref()) else {
            return Err(parameters.invalid_value("addressing_style", style, AddressingStyle::EXPECTED));
        };

        let bucket = parameters.required("bucket")?.to_owned();
        let region = match parameters.text("region").or(parameters.text("location")) {
            Some(region) => region,
            None if endpoint.is_some() => S3::DEFAULT_REGION,
            None => return Err(parameters.missing("region")),
        };
        let keys = read_credentials(parameters)?;
        Ok(Location::S3(S3 { bucket, region: region.to_owned(), endpoint, addressing_style, keys }).into())
    }

    /// Like [`Provider::read_s3`] for `backend=minio`, which has an endpoint and creates its bucket.
    pub(crate) fn read_minio(parameters: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        parameters.required("endpoint")?;
        Ok(Self { create_missing: true, ..Self::read_s3(parameters)? })
    }

    pub(crate) fn read_gcs(parameters: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        // The attached account is opt-in. Otherwise a forgotten key would make us wait for a missing metadata service.
        let key = match parameters.text("key") {
            None if parameters.text("attached_service_account") == Some("true") => None,
            None => return Err(parameters.missing("key, or attached_service_account=true")),
            Some(key) => Some(Secret::from(key)),
        };
        let bucket = parameters.required("bucket")?.to_owned();
        Ok(Location::Gcs(Gcs { bucket, key, endpoint: parameters.endpoint()? }).into())
    }

    pub(crate) fn read_azure(parameters: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        let azure = Azure {
            container: parameters.required("container")?.to_owned(),
            account: parameters.required("account_name")?.to_owned(),
            key: Secret::from(parameters.required("account_key")?),
            endpoint: parameters.endpoint()?,
        };
        Ok(Location::Azure(azure).into())
    }
}

fn read_credentials(parameters: &ParameterReader<'_>) -> Result<Credentials, SettingsError> {
    if parameters.text("access_key_id").is_none() && parameters.text("secret_access_key").is_none() {
        return read_role(parameters);
    }
    Ok(Credentials::Static {
        id: parameters.required("access_key_id")?.to_owned(),
        secret: Secret::from(parameters.required("secret_access_key")?),
        token: parameters.text("session_token").map(Secret::from),
    })
}

fn read_role(parameters: &ParameterReader<'_>) -> Result<Credentials, SettingsError> {
    let mut settings = Vec::new();
    for (variable, key) in ROLE_VARS {
        if let Some(value) = parameters.text(&variable.to_lowercase()) {
            settings.push((key, value.to_owned()));
        }
    }

    // The machine's role is opt-in. Otherwise forgotten keys would make us wait for a missing metadata service.
    let role = Credentials::Role(settings);
    if role.use_instance_metadata() && parameters.text("ec2_role") != Some("true") {
        return Err(parameters.missing("access_key_id and secret_access_key, or ec2_role=true"));
    }
    Ok(role)
}
