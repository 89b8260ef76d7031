//! Provisions resources, and registers providers and routes.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_controller_client::Client as Controller;
use flynn_types::controller::{Provider, Resource};
use flynn_types::router::{Certificate, Route};
use http::Method;
use serde::Deserialize;
use serde_json::json;

use super::outcome::Outcome;
use crate::cluster::{self, POLL_INTERVAL};
use crate::context::Context;
use crate::error::{Result, ResultExt as _, failure};
use crate::records::{self, AppResource, AppState};

/// How long a provider may take to come up, and to provision a resource.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(120);
/// How long adding a route is retried.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct ProviderResponse {
    id: String,
    #[serde(default)]
    env: Option<BTreeMap<String, String>>,
}

/// Provisions the missing resources and adds their environment variables to the release. An interruption between a
/// provider's response and saving it leaks one resource.
pub(crate) async fn provision(app_state: &mut AppState, context: &mut Context<'_>) -> Result<()> {
    for index in 0..app_state.resources.len() {
        if app_state.resources[index].resource.external_id.is_empty() {
            let Provider { name, url, .. } = app_state.resources[index].provider.clone();
            let response = cluster::poll(PROVIDER_TIMEOUT, || async {
                let address = context.cluster.resolve(&url, POLL_INTERVAL).await?;
                let client = flynn_http::Client::new(&address).with_timeout(PROVIDER_TIMEOUT);
                let response = client.send_json::<_, ProviderResponse>(Method::POST, "", &json!({})).await;
                response.with_context(|| format!("ask the provider at {url}"))
            });
            let response = response
                .await
                .with_context(|| format!("make a resource of provider {name} for app {}", app_state.app.name))?;
            let resource = &mut app_state.resources[index].resource;
            (resource.external_id, resource.env) = (response.id, response.env.unwrap_or_default());
            let env = resource.env.clone();
            app_state.release.env.extend(env);
            context.save_plan(&app_state)?;
        }
    }
    Ok(())
}

/// Registers an app's resources with the controller.
pub(crate) async fn record(app_state: &AppState, controller: &Controller) -> Result<()> {
    for AppResource { provider, resource } in &app_state.resources {
        let provider = ensure_provider(provider, controller).await?;
        let resource =
            Resource { provider_id: provider.id.clone(), apps: vec![app_state.app.id.clone()], ..resource.clone() };
        controller
            .put_resource(&resource)
            .await
            .with_context(|| format!("record a resource of app {}", app_state.app.name))?;
    }
    Ok(())
}

async fn ensure_provider(provider: &Provider, controller: &Controller) -> Result<Provider> {
    let name = &provider.name;
    match controller.create_provider(provider).await {
        Err(err) if err.status() == Some(409) => {
            let found = controller.provider(name).await.with_context(|| format!("find provider {name}"))?;
            found.ok_or_else(|| failure(format!("a provider other than {name} has the URL {}", provider.url)))
        }
        created => created.with_context(|| format!("create provider {name}")),
    }
}

/// Registers a provider.
#[derive(Deserialize)]
pub(crate) struct AddProvider {
    name: String,
    url: String,
}

impl AddProvider {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        if context.is_done() {
            return Ok(Outcome::empty());
        }
        let provider = Provider { name: self.name, url: self.url, ..Provider::default() };
        ensure_provider(&provider, &context.controller().await?).await?;
        Ok(Outcome::empty())
    }
}

/// Adds a route to an app.
#[derive(Deserialize)]
pub(crate) struct AddRoute {
    app_step: String,
    #[serde(default)]
    cert_step: String,
    #[serde(flatten)]
    route: Route,
}

impl AddRoute {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        if context.is_done() {
            return Ok(Outcome::empty());
        }
        let app_state: AppState = context.output_of(&self.app_step)?;
        let mut route = self.route;
        if !self.cert_step.is_empty() {
            let tls: records::Certificate = context.output_of(&self.cert_step)?;
            route.certificate =
                Some(Certificate { cert: tls.cert, key: tls.key.expose().clone(), ..Certificate::default() });
        }
        let context = &*context;
        let added = cluster::poll(CONTROLLER_TIMEOUT, || async {
            let controller = context.controller().await?;
            let routes = controller.app_routes(&app_state.app.id).await.with_context(|| "list routes".into())?;
            let same = |it: &Route| it.kind == route.kind && it.domain == route.domain && it.service == route.service;
            if routes.iter().any(same) {
                return Ok(());
            }
            let created = controller.create_route(&app_state.app.id, &route).await;
            created.map(drop).with_context(|| format!("add a route for {}", route.domain))
        });
        added.await.map(|()| Outcome::empty())
    }
}
