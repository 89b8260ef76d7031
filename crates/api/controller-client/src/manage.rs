//! Requests that create and change apps.

use std::collections::BTreeMap;

use flynn_http_client::{ClientError, path_segment};
use flynn_types::controller::{App, Deployment, Formation, Job, NewJob, Provider, Release, Resource};
use flynn_types::image::Artifact;
use flynn_types::router::Route;
use http::Method;
use serde::Serialize;

use crate::Client;
use crate::client::optional;

impl Client {
    /// Creates an app; 409 if its name or id is taken.
    pub async fn create_app(&self, app: &App) -> Result<App, ClientError> {
        self.http.send_json(Method::POST, "/apps", app).await
    }

    /// Replaces an app's metadata.
    pub async fn set_app_meta(&self, app: &str, meta: &BTreeMap<String, String>) -> Result<App, ClientError> {
        self.http
            .send_json(Method::POST, &format!("/apps/{}", path_segment(app)), &BTreeMap::from([("meta", meta)]))
            .await
    }

    pub async fn rename_app(&self, app: &str, name: &str) -> Result<App, ClientError> {
        let path = format!("/apps/{}/name", path_segment(app));
        self.http.send_json(Method::PUT, &path, &BTreeMap::from([("name", name)])).await
    }

    /// Creates an artifact, or returns the existing one with the same type and URI.
    pub async fn create_artifact(&self, artifact: &Artifact) -> Result<Artifact, ClientError> {
        self.http.send_json(Method::POST, "/artifacts", artifact).await
    }

    /// Deletes the images that only builds of an app needed, but for `except`.
    pub async fn delete_build_images(&self, app: &str, except: &str) -> Result<(), ClientError> {
        let (app, except) = (path_segment(app), path_segment(except));
        self.http.send(Method::DELETE, &format!("/apps/{app}/build-images?except={except}")).await
    }

    /// Creates a release; 409 if its id is taken.
    pub async fn create_release(&self, release: &Release) -> Result<Release, ClientError> {
        self.http.send_json(Method::POST, "/releases", release).await
    }

    /// Creates a release for a pushed image. The controller replaces the previous image's variables that the caller cannot see.
    pub async fn create_image_release(&self, release: &Release) -> Result<Release, ClientError> {
        self.http.send_json(Method::POST, "/releases?follow_image=true", release).await
    }

    /// Creates a release from a backup or an export. It keeps its host folders, capabilities and devices.
    pub async fn restore_release(&self, release: &Release) -> Result<Release, ClientError> {
        self.http.send_json(Method::POST, "/releases?restored=true", release).await
    }

    /// The current release of an app; 404 if it has none.
    pub async fn current_release(&self, app: &str) -> Result<Release, ClientError> {
        self.http.get_json(&format!("/apps/{}/release", path_segment(app))).await
    }

    /// Sets the job counts of a release.
    pub async fn put_formation(&self, formation: &Formation) -> Result<(), ClientError> {
        let (app, release) = (path_segment(&formation.app_id), path_segment(&formation.release_id));
        self.http.put_json(Method::PUT, &format!("/apps/{app}/formations/{release}"), formation).await
    }

    /// Jobs of an app, newest first.
    pub async fn jobs(&self, app: &str) -> Result<Vec<Job>, ClientError> {
        self.http.get_json(&format!("/apps/{}/jobs", path_segment(app))).await
    }

    /// Starts a one-off job.
    pub async fn run_job(&self, app: &str, job: &NewJob) -> Result<Job, ClientError> {
        self.http.send_json(Method::POST, &format!("/apps/{}/jobs", path_segment(app)), job).await
    }

    /// Creates a provider; 409 if its name or address is taken.
    pub async fn create_provider(&self, provider: &Provider) -> Result<Provider, ClientError> {
        self.http.send_json(Method::POST, "/providers", provider).await
    }

    /// A provider by id or name; `None` if there is none.
    pub async fn provider(&self, provider: &str) -> Result<Option<Provider>, ClientError> {
        optional(self.http.get_json(&format!("/providers/{}", path_segment(provider))).await)
    }

    /// Records a resource that exists at its provider.
    pub async fn put_resource(&self, resource: &Resource) -> Result<(), ClientError> {
        let (provider, id) = (path_segment(&resource.provider_id), path_segment(&resource.id));
        self.http.put_json(Method::PUT, &format!("/providers/{provider}/resources/{id}"), resource).await
    }

    /// Queues a deployment. `finished_at` is already set if there was nothing to replace.
    pub async fn deploy(&self, app: &str, release: &str) -> Result<Deployment, ClientError> {
        let body = BTreeMap::from([("id", release)]);
        self.http.send_json(Method::POST, &format!("/apps/{}/deploy", path_segment(app)), &body).await
    }

    /// A deployment; `None` if there is none.
    pub async fn deployment(&self, id: &str) -> Result<Option<Deployment>, ClientError> {
        optional(self.http.get_json(&format!("/deployments/{}", path_segment(id))).await)
    }

    /// Cancels a deployment. Fails with 409 if it has finished. Returns `false` if it does not exist.
    pub async fn cancel_deployment(&self, id: &str) -> Result<bool, ClientError> {
        self.delete(&format!("/deployments/{}", path_segment(id))).await
    }

    /// Sets or clears a route's `managed_certificate_domain`.
    pub async fn set_managed_domain(&self, app: &str, route: &Route, domain: Option<&str>) -> Result<(), ClientError> {
        let mut body = serde_json::json!(route.clone().without_key());
        body["managed_certificate_domain"] = domain.into();
        let path = format!("/apps/{}/routes/http/{}", path_segment(app), path_segment(&route.id));
        self.http.put_json(Method::PUT, &path, &body).await
    }

    /// Creates a route. `route` may be JSON with more fields than [`Route`] has.
    pub async fn create_route(&self, app: &str, route: &(impl Serialize + Sync)) -> Result<Route, ClientError> {
        self.http.send_json(Method::POST, &format!("/apps/{}/routes", path_segment(app)), route).await
    }
}
