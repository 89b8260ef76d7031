//! Released items of `flynn_controller_client`.

use crate::has_type;
use flynn_controller_client::{
    Client, DeployError, Endpoint, Endpoints, Fed, Feed, Head, Listed, RouteChange, RouteEvent, UnreadableRoute,
    event_data,
};
use flynn_http::{Attachment, ClientError, Download, Follow, Hijacked};
use flynn_types::acme::{AcmeAccount, AcmeConfig, AcmeRecord, AcmeRecords, ManagedCertificate};
use flynn_types::controller::{
    App, Deployment, DeploymentEvent, DomainMigration, Event, ExpandedFormation, Formation, Job, NewJob, Provider,
    Release, Resource, ResourceReq, ScaleRequest, Sink, Volume,
};
use flynn_types::image::Artifact;
use flynn_types::router::Route;
use flynn_types::time::GoTime;
use futures_util::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};

async fn client_acme_config(this: &Client) -> Result<Option<AcmeConfig>, ClientError> {
    Client::acme_config(this).await
}
async fn client_set_acme_config(this: &Client, config: &AcmeConfig) -> Result<AcmeConfig, ClientError> {
    Client::set_acme_config(this, config).await
}
async fn client_acme_records(this: &Client, after: i64) -> Result<AcmeRecords, ClientError> {
    Client::acme_records(this, after).await
}
async fn client_acme_changes(
    this: &Client,
) -> Result<impl Stream<Item = Result<(), ClientError>> + Send + Unpin + use<>, ClientError> {
    Client::acme_changes(this).await
}
async fn client_take_acme_lease(this: &Client, holder: &str) -> Result<Option<i64>, ClientError> {
    Client::take_acme_lease(this, holder).await
}
async fn client_release_acme_lease(this: &Client, holder: &str) -> Result<(), ClientError> {
    Client::release_acme_lease(this, holder).await
}
async fn client_acme_account(this: &Client, term: i64) -> Result<AcmeAccount, ClientError> {
    Client::acme_account(this, term).await
}
async fn client_put_acme_account(this: &Client, term: i64, account: &AcmeAccount) -> Result<(), ClientError> {
    Client::put_acme_account(this, term, account).await
}
async fn client_put_acme_record(
    this: &Client,
    term: i64,
    certificate: &ManagedCertificate,
    notes: &Value,
) -> Result<AcmeRecord, ClientError> {
    Client::put_acme_record(this, term, certificate, notes).await
}
async fn client_put_acme_challenge(
    this: &Client,
    term: i64,
    domain: &str,
    challenge: Option<&Value>,
) -> Result<AcmeRecord, ClientError> {
    Client::put_acme_challenge(this, term, domain, challenge).await
}
async fn client_delete_acme_record(this: &Client, term: i64, domain: &str) -> Result<(), ClientError> {
    Client::delete_acme_record(this, term, domain).await
}
fn client_new(base: &str, key: &str) -> Client {
    Client::new(base, key)
}
fn client_over(http: flynn_http::Client, key: &str) -> Client {
    Client::over(http, key)
}
fn client_authorized(http: flynn_http::Client) -> Client {
    Client::authorized(http)
}
fn client_with_term(this: Client, term: u64) -> Client {
    Client::with_term(this, term)
}
fn client_formations(this: &Client) -> Feed<ExpandedFormation> {
    Client::formations(this)
}
async fn client_active_formations(this: &Client) -> Result<Vec<ExpandedFormation>, ClientError> {
    Client::active_formations(this).await
}
async fn client_formation(this: &Client, app: &str, release: &str) -> Result<Option<ExpandedFormation>, ClientError> {
    Client::formation(this, app, release).await
}
fn client_volumes(this: &Client) -> Feed<Volume> {
    Client::volumes(this)
}
async fn client_volume_list(this: &Client) -> Result<Vec<Volume>, ClientError> {
    Client::volume_list(this).await
}
async fn client_put_volume(this: &Client, volume: &Volume) -> Result<(), ClientError> {
    Client::put_volume(this, volume).await
}
fn client_sinks(this: &Client) -> Feed<Sink> {
    Client::sinks(this)
}
async fn client_sink_list(this: &Client) -> Result<Vec<Sink>, ClientError> {
    Client::sink_list(this).await
}
async fn client_active_jobs(this: &Client) -> Result<Option<Vec<Job>>, ClientError> {
    Client::active_jobs(this).await
}
async fn client_put_job(this: &Client, job: &Job) -> Result<(), ClientError> {
    Client::put_job(this, job).await
}
async fn client_put_scale(this: &Client, request: &ScaleRequest) -> Result<(), ClientError> {
    Client::put_scale(this, request).await
}
async fn client_scale(this: &Client, request: &ScaleRequest) -> Result<ScaleRequest, ClientError> {
    Client::scale(this, request).await
}
async fn client_delete_formation(this: &Client, app: &str, release: &str) -> Result<bool, ClientError> {
    Client::delete_formation(this, app, release).await
}
async fn client_app(this: &Client, app: &str) -> Result<Option<App>, ClientError> {
    Client::app(this, app).await
}
async fn client_set_app_release(this: &Client, app: &str, release: &str) -> Result<(), ClientError> {
    Client::set_app_release(this, app, release).await
}
async fn client_switch_app_release(
    this: &Client,
    app: &str,
    release: &str,
    deployment: &str,
) -> Result<(), ClientError> {
    Client::switch_app_release(this, app, release, deployment).await
}
async fn client_releases(this: &Client, app: &str) -> Result<Vec<Release>, ClientError> {
    Client::releases(this, app).await
}
async fn client_delete_release(this: &Client, app: &str, release: &str) -> Result<bool, ClientError> {
    Client::delete_release(this, app, release).await
}
async fn client_app_routes(this: &Client, app: &str) -> Result<Vec<Route>, ClientError> {
    Client::app_routes(this, app).await
}
async fn client_delete_route(this: &Client, app: &str, kind: &str, id: &str) -> Result<bool, ClientError> {
    Client::delete_route(this, app, kind, id).await
}
async fn client_resources(this: &Client, app: &str) -> Result<Vec<Resource>, ClientError> {
    Client::resources(this, app).await
}
async fn client_delete_resource(this: &Client, provider: &str, id: &str) -> Result<bool, ClientError> {
    Client::delete_resource(this, provider, id).await
}
async fn client_host_count(this: &Client) -> Result<usize, ClientError> {
    Client::host_count(this).await
}
async fn client_log_lines(this: &Client, app: &str, job: &str, lines: usize) -> Result<Vec<String>, ClientError> {
    Client::log_lines(this, app, job, lines).await
}
async fn client_status(this: &Client) -> Result<(), ClientError> {
    Client::status(this).await
}
async fn client_apps(this: &Client) -> Result<Vec<App>, ClientError> {
    Client::apps(this).await
}
async fn client_update_app(this: &Client, app: &str, changes: &Value) -> Result<App, ClientError> {
    Client::update_app(this, app, changes).await
}
async fn client_delete_app(this: &Client, app: &str) -> Result<(), ClientError> {
    Client::delete_app(this, app).await
}
async fn client_app_release(this: &Client, app: &str) -> Result<Option<Release>, ClientError> {
    Client::app_release(this, app).await
}
async fn client_release(this: &Client, id: &str) -> Result<Option<Release>, ClientError> {
    Client::release(this, id).await
}
async fn client_artifact(this: &Client, id: &str) -> Result<Option<Artifact>, ClientError> {
    Client::artifact(this, id).await
}
async fn client_counts(this: &Client, app: &str, release: &str) -> Result<Option<Formation>, ClientError> {
    Client::counts(this, app, release).await
}
async fn client_deployments(this: &Client, app: &str) -> Result<Vec<Deployment>, ClientError> {
    Client::deployments(this, app).await
}
async fn client_join_job(this: &Client, app: &str, job: &NewJob) -> Result<Attachment<Hijacked>, ClientError> {
    Client::join_job(this, app, job).await
}
async fn client_kill_job(this: &Client, app: &str, job: &str) -> Result<(), ClientError> {
    Client::kill_job(this, app, job).await
}
async fn client_log(this: &Client, app: &str, query: &str) -> Result<Download, ClientError> {
    Client::log(this, app, query).await
}
async fn client_route(this: &Client, app: &str, kind: &str, id: &str) -> Result<Option<Route>, ClientError> {
    Client::route(this, app, kind, id).await
}
async fn client_update_route(
    this: &Client,
    app: &str,
    kind: &str,
    id: &str,
    route: &(impl Serialize + Sync),
) -> Result<Route, ClientError> {
    Client::update_route(this, app, kind, id, route).await
}
async fn client_providers(this: &Client) -> Result<Vec<Provider>, ClientError> {
    Client::providers(this).await
}
async fn client_create_resource(this: &Client, provider: &str, wanted: &ResourceReq) -> Result<Resource, ClientError> {
    Client::create_resource(this, provider, wanted).await
}
async fn client_app_volumes(this: &Client, app: &str) -> Result<Vec<Volume>, ClientError> {
    Client::app_volumes(this, app).await
}
async fn client_app_volume(this: &Client, app: &str, id: &str) -> Result<Volume, ClientError> {
    Client::app_volume(this, app, id).await
}
async fn client_decommission_volume(this: &Client, app: &str, id: &str) -> Result<Volume, ClientError> {
    Client::decommission_volume(this, app, id).await
}
async fn client_create_sink(this: &Client, sink: &Sink) -> Result<Sink, ClientError> {
    Client::create_sink(this, sink).await
}
async fn client_delete_sink(this: &Client, id: &str) -> Result<bool, ClientError> {
    Client::delete_sink(this, id).await
}
async fn client_migrate_domain(this: &Client, migration: &DomainMigration) -> Result<DomainMigration, ClientError> {
    Client::migrate_domain(this, migration).await
}
async fn client_ca_cert(this: &Client) -> Result<String, ClientError> {
    Client::ca_cert(this).await
}
async fn client_events_since(this: &Client, query: &str, after: i64) -> Result<Vec<Event>, ClientError> {
    Client::events_since(this, query, after).await
}
fn client_events(this: &Client, query: &str, after: Option<i64>) -> Follow<Event> {
    Client::events(this, query, after)
}
async fn client_deploy_to_the_end(
    this: &Client,
    app: &str,
    release: &str,
    shown: impl FnMut(&DeploymentEvent),
) -> Result<(), DeployError> {
    Client::deploy_to_the_end(this, app, release, shown).await
}
async fn client_create_app(this: &Client, app: &App) -> Result<App, ClientError> {
    Client::create_app(this, app).await
}
async fn client_set_app_meta(this: &Client, app: &str, meta: &BTreeMap<String, String>) -> Result<App, ClientError> {
    Client::set_app_meta(this, app, meta).await
}
async fn client_create_artifact(this: &Client, artifact: &Artifact) -> Result<Artifact, ClientError> {
    Client::create_artifact(this, artifact).await
}
async fn client_delete_build_images(this: &Client, app: &str, except: &str) -> Result<(), ClientError> {
    Client::delete_build_images(this, app, except).await
}
async fn client_create_release(this: &Client, release: &Release) -> Result<Release, ClientError> {
    Client::create_release(this, release).await
}
async fn client_current_release(this: &Client, app: &str) -> Result<Release, ClientError> {
    Client::current_release(this, app).await
}
async fn client_put_formation(this: &Client, formation: &Formation) -> Result<(), ClientError> {
    Client::put_formation(this, formation).await
}
async fn client_jobs(this: &Client, app: &str) -> Result<Vec<Job>, ClientError> {
    Client::jobs(this, app).await
}
async fn client_run_job(this: &Client, app: &str, job: &NewJob) -> Result<Job, ClientError> {
    Client::run_job(this, app, job).await
}
async fn client_create_provider(this: &Client, provider: &Provider) -> Result<Provider, ClientError> {
    Client::create_provider(this, provider).await
}
async fn client_provider(this: &Client, provider: &str) -> Result<Option<Provider>, ClientError> {
    Client::provider(this, provider).await
}
async fn client_put_resource(this: &Client, resource: &Resource) -> Result<(), ClientError> {
    Client::put_resource(this, resource).await
}
async fn client_deploy(this: &Client, app: &str, release: &str) -> Result<Deployment, ClientError> {
    Client::deploy(this, app, release).await
}
async fn client_deployment(this: &Client, id: &str) -> Result<Option<Deployment>, ClientError> {
    Client::deployment(this, id).await
}
async fn client_cancel_deployment(this: &Client, id: &str) -> Result<bool, ClientError> {
    Client::cancel_deployment(this, id).await
}
async fn client_set_managed_domain(
    this: &Client,
    app: &str,
    route: &Route,
    domain: Option<&str>,
) -> Result<(), ClientError> {
    Client::set_managed_domain(this, app, route, domain).await
}
async fn client_create_route(this: &Client, app: &str, route: &(impl Serialize + Sync)) -> Result<Route, ClientError> {
    Client::create_route(this, app, route).await
}
async fn client_routes(this: &Client) -> Result<Vec<Result<Route, UnreadableRoute>>, ClientError> {
    Client::routes(this).await
}
async fn client_route_changes(
    this: &Client,
    after: Option<i64>,
) -> Result<impl Stream<Item = Result<RouteEvent, ClientError>> + Send + Unpin + use<>, ClientError> {
    Client::route_changes(this, after).await
}
async fn client_newest_event(this: &Client) -> Result<i64, ClientError> {
    Client::newest_event(this).await
}
implements!(Client: Send + Sync + Clone + Debug);

fn deploy_error_variants(this: DeployError) {
    match this {
        DeployError::Request(first) => has_type::<ClientError>(first),
        DeployError::Failed(first) => has_type::<String>(first),
    }
}
implements!(DeployError: Send + Sync + Debug + std::error::Error + Display + From<ClientError>);

fn call_event_data<T: DeserializeOwned>(event: &Event) -> Option<T> {
    event_data(event)
}

fn endpoint_fields(Endpoint { url, .. }: Endpoint) {
    let _: String = url;
}
fn endpoint_new(url: &str, key: &str) -> Endpoint {
    Endpoint::new(url, key)
}
fn endpoint_client(this: &Endpoint) -> Client {
    Endpoint::client(this)
}
async fn endpoint_choose(known: &mut Endpoints, last: Option<&Endpoint>) -> Option<Endpoint> {
    Endpoint::choose(known, last).await
}
async fn endpoint_gone(this: &Endpoint, known: &mut Endpoints) {
    Endpoint::gone(this, known).await
}
implements!(Endpoint: Send + Sync + Clone + PartialEq + Eq + Debug);

fn endpoints(this: Endpoints) -> tokio::sync::watch::Receiver<Vec<Endpoint>> {
    this
}

fn fed_variants<T>(this: Fed<T>) {
    match this {
        Fed::Item(first) => has_type::<T>(first),
        Fed::Current => {}
    }
}

async fn feed_next<T: Listed>(this: &mut Feed<T>) -> Fed<T> {
    Feed::<T>::next(this).await
}

implements!(Head: Send + Sync + DeserializeOwned);

#[derive(serde::Deserialize)]
struct OwnListed;
impl Listed for OwnListed {
    fn updated_at(&self) -> GoTime {
        unreachable!()
    }
    fn ends_list(_: &Head) -> bool {
        unreachable!()
    }
}

fn route_change_variants(this: RouteChange) {
    match this {
        RouteChange::Set(first) => has_type::<Box<Route>>(first),
        RouteChange::Removed { id } => has_type::<String>(id),
        RouteChange::Unreadable(first) => has_type::<UnreadableRoute>(first),
    }
}
implements!(RouteChange: Send + Sync + Clone + Debug + PartialEq + Eq);

fields!(RouteEvent:
    id: i64, change: RouteChange
);
implements!(RouteEvent: Send + Sync + Clone + Debug + PartialEq + Eq);

fields!(UnreadableRoute:
    id: String, reason: String
);
implements!(UnreadableRoute: Send + Sync + Clone + Debug + PartialEq + Eq + std::error::Error + Display);

#[expect(unused_qualifications, reason = "this path is a released re-export")]
const _: fn(flynn_controller_client::ClientError) -> ClientError = |err| err;
