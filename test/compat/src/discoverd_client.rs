//! Released items of `flynn_discoverd_client`.

use crate::has_type;
use flynn_discoverd_client::{
    Client, DiscoverdError, Document, DocumentWatch, LeaderWatch, Registration, Revision, View, Watch, own_instance,
};
use flynn_http::ClientError;
use flynn_types::discoverd::{Event, Instance, ServiceConfig, ServiceMeta};
use futures_util::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::time::Duration;

fn client_from_var(value: Option<&str>) -> Result<Client, DiscoverdError> {
    Client::from_var(value)
}
fn client_from_list(list: &str) -> Result<Client, DiscoverdError> {
    Client::from_list(list)
}
fn client_with_patience(this: Client, patience: Duration) -> Client {
    Client::with_patience(this, patience)
}
fn client_with_request_timeout(this: Client, timeout: Duration) -> Client {
    Client::with_request_timeout(this, timeout)
}
async fn client_instances(this: &Client, service: &str) -> Result<Vec<Instance>, DiscoverdError> {
    Client::instances(this, service).await
}
async fn client_leader(this: &Client, service: &str) -> Result<Option<Instance>, DiscoverdError> {
    Client::leader(this, service).await
}
async fn client_meta(this: &Client, service: &str) -> Result<Option<ServiceMeta>, DiscoverdError> {
    Client::meta(this, service).await
}
async fn client_set_meta(this: &Client, service: &str, meta: &ServiceMeta) -> Result<ServiceMeta, DiscoverdError> {
    Client::set_meta(this, service, meta).await
}
async fn client_services(this: &Client) -> Result<Vec<String>, DiscoverdError> {
    Client::services(this).await
}
async fn client_wait_for_instances(
    this: &Client,
    service: &str,
    count: usize,
    limit: Duration,
) -> Result<Vec<Instance>, DiscoverdError> {
    Client::wait_for_instances(this, service, count, limit).await
}
async fn client_add_service(this: &Client, service: &str, config: &ServiceConfig) -> Result<(), DiscoverdError> {
    Client::add_service(this, service, config).await
}
async fn client_remove_service(this: &Client, service: &str) -> Result<(), DiscoverdError> {
    Client::remove_service(this, service).await
}
async fn client_set_leader(this: &Client, service: &str, id: &str) -> Result<(), DiscoverdError> {
    Client::set_leader(this, service, id).await
}
async fn client_put_instance(this: &Client, service: &str, instance: &Instance) -> Result<(), DiscoverdError> {
    Client::put_instance(this, service, instance).await
}
async fn client_remove_instance(this: &Client, service: &str, id: &str) -> Result<(), DiscoverdError> {
    Client::remove_instance(this, service, id).await
}
async fn client_ping(this: &Client) -> Result<(), DiscoverdError> {
    Client::ping(this).await
}
async fn client_raft_peers(this: &Client) -> Result<Vec<String>, DiscoverdError> {
    Client::raft_peers(this).await
}
async fn client_raft_leader(this: &Client) -> Result<String, DiscoverdError> {
    Client::raft_leader(this).await
}
async fn client_promote(this: &Client) -> Result<(), DiscoverdError> {
    Client::promote(this).await
}
async fn client_demote(this: &Client) -> Result<(), DiscoverdError> {
    Client::demote(this).await
}
async fn client_remove_raft_peer(this: &Client, address: &str) -> Result<(), DiscoverdError> {
    Client::remove_raft_peer(this, address).await
}
fn client_document<T>(this: &Client, service: &str) -> Document<T> {
    Client::document(this, service)
}
fn client_http(this: &Client, base: &str) -> flynn_http::Client {
    Client::http(this, base)
}
fn client_register(this: &Client, service: &str, instance: Instance) -> Registration {
    Client::register(this, service, instance)
}
fn client_watch(this: &Client, service: &str) -> Watch {
    Client::watch(this, service)
}
fn client_watch_leader(this: &Client, service: &str) -> LeaderWatch {
    Client::watch_leader(this, service)
}
implements!(Client: Send + Sync + Clone + Debug);

fn discoverd_error_variants(this: DiscoverdError) {
    match this {
        DiscoverdError::Url(first) => has_type::<String>(first),
        DiscoverdError::Unreachable(first) => has_type::<String>(first),
        DiscoverdError::Uncertain { service, reason } => has_type::<(String, String)>((service, reason)),
        DiscoverdError::Document { service, reason } => has_type::<(String, String)>((service, reason)),
        DiscoverdError::Refused(first) => has_type::<ClientError>(first),
        DiscoverdError::NoInstances => {}
    }
}
fn discoverd_error_is_not_found(this: &DiscoverdError) -> bool {
    DiscoverdError::is_not_found(this)
}
fn discoverd_error_is_conflict(this: &DiscoverdError) -> bool {
    DiscoverdError::is_conflict(this)
}
implements!(DiscoverdError: Send + Sync + Debug + std::error::Error + Display + From<ClientError>);

async fn document_read<T: Serialize + DeserializeOwned>(
    this: &Document<T>,
) -> Result<Option<Revision<T>>, DiscoverdError> {
    Document::<T>::read(this).await
}
async fn document_compare_and_set<T: Serialize + DeserializeOwned>(
    this: &Document<T>,
    expected: u64,
    value: T,
) -> Result<Revision<T>, DiscoverdError> {
    Document::<T>::compare_and_set(this, expected, value).await
}
async fn document_update<T: Serialize + DeserializeOwned>(
    this: &Document<T>,
    change: impl FnMut(Option<T>) -> Option<T>,
) -> Result<Option<Revision<T>>, DiscoverdError> {
    Document::<T>::update(this, change).await
}
fn document_watch<T: Serialize + DeserializeOwned>(this: &Document<T>) -> DocumentWatch<T> {
    Document::<T>::watch(this)
}

async fn document_watch_next<T: Serialize + DeserializeOwned>(
    this: &mut DocumentWatch<T>,
) -> Result<Revision<T>, DiscoverdError> {
    DocumentWatch::<T>::next(this).await
}

fn revision_fields<T>(Revision { value, index }: Revision<T>) {
    let _: T = value;
    let _: u64 = index;
}

fn call_own_instance(proto: &str, addr: &str, vars: impl Fn(&str) -> Option<String>) -> Instance {
    own_instance(proto, addr, vars)
}

fn registration_update(this: &Registration, instance: Instance) {
    Registration::update(this, instance)
}
fn registration_registered(this: &Registration) -> tokio::sync::watch::Receiver<bool> {
    Registration::registered(this)
}
async fn registration_wait(this: &Registration, limit: Duration) -> bool {
    Registration::wait(this, limit).await
}
async fn registration_deregister(this: Registration) {
    Registration::deregister(this).await
}
implements!(Registration: Send + Sync + Debug);

fields!(View:
    instances: BTreeMap<String, Instance>, leader: Option<Instance>, meta: Option<ServiceMeta>
);
fn view_apply(this: &mut View, event: &Event) {
    View::apply(this, event)
}
fn view_events_to(this: &View, new: &View, service: &str) -> Vec<Event> {
    View::events_to(this, new, service)
}
implements!(View: Send + Sync + Clone + Debug + Default + PartialEq + Eq);

async fn leader_watch_next(this: &mut LeaderWatch) -> Option<Instance> {
    LeaderWatch::next(this).await
}
implements!(LeaderWatch: Send);

fn watch_view(this: &Watch) {
    let _: &View = Watch::view(this);
}
async fn watch_next(this: &mut Watch) -> Event {
    Watch::next(this).await
}
fn watch_into_stream(this: Watch) -> impl Stream<Item = Event> + Send {
    Watch::into_stream(this)
}
implements!(Watch: Send);
