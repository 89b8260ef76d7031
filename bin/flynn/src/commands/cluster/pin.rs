//! `flynn cluster update-pin`

use base64::Engine as _;
use flynn_controller_client::ClientError;
use sha2::{Digest as _, Sha256};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::git;
use crate::context::{self, Context, Timeouts};
use crate::failure::Failure;
use crate::output;

pub(super) async fn run(context: &Context, clear: bool) -> Result<(), Failure> {
    let name = &context.cluster()?.name;
    let url = &context.cluster()?.controller_url;
    let pin = if clear { String::new() } else { current(url).await? };
    let mut config = context.config()?;
    let Some(cluster) = config.clusters.iter_mut().find(|cluster| cluster.name == *name) else { return Ok(()) };
    let before = std::mem::replace(&mut cluster.tls_pin, pin.clone());
    let message = match (before.is_empty(), clear) {
        (true, true) => format!("Cluster {name:?} already has no TLS pin configured."),
        (false, true) => {
            format!("Cleared TLS pin for cluster {name:?}. Standard TLS verification will be used.")
        }
        (_, false) if before == pin => format!("TLS pin for cluster {name:?} is already up to date."),
        (true, false) => format!("Set TLS pin for cluster {name:?}."),
        (false, false) => format!("Updated TLS pin for cluster {name:?}."),
    };
    let changed = cluster.clone();
    if before != pin {
        context.save(&config)?;
    }
    output::message(&message);
    if !clear && !changed.git_url.is_empty() {
        // Git verifies the certificate by its CA, which may have changed too.
        let ca_cert = context::controller(&changed).await?.ca_cert().await?;
        git::remove_config(context, &changed);
        git::set_up(context, &changed, &ca_cert)?;
    }
    Ok(())
}

/// Returns the pin of the cluster's current certificate, and prints its details for the user to check.
async fn current(url: &str) -> Result<String, Failure> {
    let certificate = fetch_certificate(url).await?;
    let pin = of(&certificate);
    if let Ok((_, parsed)) = X509Certificate::from_der(&certificate) {
        let until = chrono::DateTime::from_timestamp(parsed.validity().not_after.timestamp(), 0).unwrap_or_default();
        output::print(&format!(
            "Certificate Subject: {}\nCertificate Issuer: {}\nValid Until: {}\n",
            parsed.subject(),
            parsed.issuer(),
            until.format("%Y-%m-%dT%H:%M:%SZ"),
        ))?;
    }
    output::print_line(&format!("New Pin: {pin}"))?;
    Ok(pin)
}

/// Returns the certificate that a server presents, in DER, without verifying it.
pub(super) async fn fetch_certificate(url: &str) -> Result<Vec<u8>, Failure> {
    let limit = Timeouts::from_env()?.response;
    let certificate = tokio::time::timeout(limit, flynn_http_client::certificate_of(url)).await;
    Ok(certificate.map_err(|_| ClientError::Timeout { url: url.to_owned(), after: limit })??)
}

pub(super) fn of(certificate: &[u8]) -> String {
    base64::prelude::BASE64_STANDARD.encode(Sha256::digest(certificate))
}
