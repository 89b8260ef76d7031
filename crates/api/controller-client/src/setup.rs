//! The cluster's certificates and DNS zones, and its growth.

use flynn_http_client::{ClientError, path_segment};
use flynn_types::operation::Operation;
use flynn_types::setup::{DnsProvider, DnsZone, PlatformCertificates};
use http::Method;

use crate::Client;
use crate::operations::if_supported;

/// Each method returns `None` if the controller is of a version that lacks the endpoint.
impl Client {
    pub async fn enable_platform_certificates(
        &self,
        request: &PlatformCertificates,
    ) -> Result<Option<()>, ClientError> {
        if_supported(self.http.put_json(Method::PUT, "/cluster/certificates", request).await)
    }

    pub async fn dns_providers(&self) -> Result<Option<Vec<DnsProvider>>, ClientError> {
        if_supported(self.http.get_json("/dns-providers").await)
    }

    /// The zones come without their settings.
    pub async fn dns_zones(&self) -> Result<Option<Vec<DnsZone>>, ClientError> {
        if_supported(self.http.get_json("/dns-zones").await)
    }

    /// The controller stores the zone only if it can write a record there.
    pub async fn set_dns_zone(&self, zone: &DnsZone) -> Result<Option<()>, ClientError> {
        if_supported(self.http.put_json(Method::PUT, &zone_path(&zone.name), zone).await)
    }

    pub async fn delete_dns_zone(&self, name: &str) -> Result<Option<()>, ClientError> {
        if_supported(self.http.send(Method::DELETE, &zone_path(name)).await)
    }

    /// Starts to replicate the platform and its databases, or returns the operation that is doing so.
    pub async fn scale_out(&self) -> Result<Option<Operation>, ClientError> {
        if_supported(self.http.send_json(Method::POST, "/cluster/scale-out", &()).await)
    }
}

fn zone_path(name: &str) -> String {
    format!("/dns-zones/{}", path_segment(name))
}
