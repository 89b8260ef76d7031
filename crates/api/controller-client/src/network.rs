//! Requests about the network policy.

use flynn_http_client::{ClientError, path_segment};
use flynn_types::network::{AppLink, Connection, NetworkPolicy};
use http::Method;

use crate::Client;
use crate::commands::app_path;
use crate::operations::if_supported;

/// A part of the [`NetworkPolicy`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum NetworkRule<'a> {
    Isolation,
    /// With the names or ids of both apps.
    Link {
        app: &'a str,
        target: &'a str,
    },
    PublicService(&'a str),
    AllowedNetwork(&'a str),
}

impl Client {
    pub async fn network_policy(&self) -> Result<NetworkPolicy, ClientError> {
        self.http.get_json("/network").await
    }

    /// Returns the recent connections of jobs that isolation does not allow.
    pub async fn disallowed_connections(&self) -> Result<Vec<Connection>, ClientError> {
        self.http.get_json("/network/connections").await
    }

    /// Adds a rule or removes it. Safe to repeat.
    pub async fn set_network_rule(&self, rule: NetworkRule<'_>, is_set: bool) -> Result<(), ClientError> {
        let path = match rule {
            NetworkRule::Isolation => "isolation".to_owned(),
            NetworkRule::Link { app, target } => format!("links/{}/{}", path_segment(app), path_segment(target)),
            NetworkRule::PublicService(service) => format!("public-services/{}", path_segment(service)),
            NetworkRule::AllowedNetwork(network) => format!("allowed-networks/{}", path_segment(network)),
        };
        self.http.send(if is_set { Method::PUT } else { Method::DELETE }, &format!("/network/{path}")).await
    }

    /// Returns the links from and to an app, or `None` for an older controller.
    pub async fn app_links(&self, app: &str) -> Result<Option<Vec<AppLink>>, ClientError> {
        if_supported(self.http.get_json(&app_path(app, &["links"])).await)
    }
}
