//! `flynn cluster auto-tls`

use flynn_types::setup::PlatformCertificates;

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    if !arguments.has("--agree-tos") {
        return Err(Failure::new("accept the certificate authority's terms of service with --agree-tos"));
    }
    let request = PlatformCertificates {
        contact_email: arguments.value("--email").unwrap_or_default().to_owned(),
        directory_url: arguments.value("--directory-url").unwrap_or_default().to_owned(),
        terms_of_service_agreed: true,
    };

    let enabled = context.controller().await?.enable_platform_certificates(&request).await?;
    enabled.ok_or_else(|| Failure::outdated_cluster("enable certificates from the client"))?;

    output::message("The routers order certificates for the platform and for all apps' default domains.");
    if !context.cluster()?.tls_pin.is_empty() {
        output::message(
            "Once they have arrived, your pin no longer matches. Then type `flynn cluster update-pin --clear`.",
        );
    }
    Ok(())
}
