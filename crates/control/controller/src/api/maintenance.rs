//! Drains, removals, patches and updates. The hosts check and do the work (`flynn-maintenance`); the controller only asks one of them.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::Permission;
use flynn_core::{ApiState, audit, hosts};
use flynn_endpoints::{Endpoints, Input};
use flynn_http::{Client, ClientError, path_segment};
use flynn_store::Result;
use flynn_types::error::{ApiError, ErrorCode};
use flynn_types::maintenance::{
    DatabaseServer, HOST_PATH, JoinCommand, Maintenance, NewPatch, NewRemoval, NewUpdate, ReleaseOffer, RemovalPreview,
};
use http::Method;

/// A drain begins with the handover of a database, which may take a minute.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(80);

pub(super) fn endpoints() -> Endpoints {
    let admin = Permission::Cluster;
    Endpoints::new()
        .get("/cluster/maintenance", admin, "The progress of drains, removals, patches and updates", progress)
        .get("/cluster/databases", admin, "All database servers with their peers", databases)
        .get("/cluster/update", admin, "The release that the cluster's repository offers", offer)
        .post("/cluster/update", admin, "Update all hosts and system apps (asynchronous)", update)
        .request::<NewUpdate>()
        .post("/cluster/patch", admin, "Update the hosts' operating system (asynchronous)", patch)
        .request::<NewPatch>()
        .delete("/cluster/patch", admin, "End the running patch where it is", cancel_patch)
        .post("/cluster/join-command", admin, "Make the command with which a new server joins", join_command)
        .post("/hosts/{host}/drain", admin, "Move all work off a host (asynchronous)", drain)
        .delete("/hosts/{host}/drain", admin, "Let a host take jobs again", undo_drain)
        .get("/hosts/{host}/removal", admin, "The consequences of removing a host", preview_removal)
        .post("/hosts/{host}/removal", admin, "Remove a drained or dead host (asynchronous)", remove)
        .request::<NewRemoval>()
}

/// Asks the first host that accepts a connection. The order is always the same, because only the host that downloads a release
/// knows how far it is.
async fn ask<T, F>(api: &ApiState, request: impl Fn(Client) -> F) -> Result<T>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let mut hosts = hosts::all_if_any(api).await?;
    hosts.sort_by(|one, other| one.id.cmp(&other.id));

    let mut failure = ApiError::conflict("the cluster has no hosts").into();
    for address in hosts.iter().filter_map(|host| host.addr.parse::<SocketAddr>().ok()) {
        let mut client = Client::new(&format!("http://{address}{HOST_PATH}")).with_timeout(REQUEST_TIMEOUT);
        if let Some(key) = &api.config.host_key {
            client = client.with_basic_auth(key.expose());
        }

        failure = match request(client).await {
            Err(err @ ClientError::Connect { .. }) => hosts::host_error(err),
            Err(ClientError::Status { status: 404, error }) if error.code == ErrorCode::NotFound => {
                ApiError::conflict("the hosts run an earlier version: type flynn-host update on one of them").into()
            }
            answer => return answer.map_err(hosts::host_error),
        };
    }
    Err(failure)
}

async fn get<T: serde::de::DeserializeOwned>(api: &ApiState, path: &str) -> Result<Json<T>> {
    ask(api, |host| async move { host.get_json(path).await }).await.map(Json)
}

async fn post(api: &ApiState, path: &str, body: &impl serde::Serialize) -> Result<()> {
    ask(api, |host| async move { host.put_json(Method::POST, path, body).await }).await
}

async fn delete(api: &ApiState, path: &str) -> Result<()> {
    ask(api, |host| async move { host.send(Method::DELETE, path).await }).await
}

async fn progress(State(api): State<ApiState>) -> Result<Json<Maintenance>> {
    get(&api, "/progress").await
}

async fn databases(State(api): State<ApiState>) -> Result<Json<Vec<DatabaseServer>>> {
    get(&api, "/databases").await
}

async fn offer(State(api): State<ApiState>) -> Result<Json<ReleaseOffer>> {
    get(&api, "/update").await
}

async fn update(State(api): State<ApiState>, Input(request): Input<NewUpdate>) -> Result<()> {
    audit::describe(format!("Update the cluster to {}", request.version));
    post(&api, "/update", &request).await
}

async fn patch(State(api): State<ApiState>, Input(request): Input<NewPatch>) -> Result<()> {
    let hosts = if request.hosts.is_empty() { "all hosts".to_owned() } else { request.hosts.join(", ") };
    audit::describe(format!("Patch {hosts}"));
    post(&api, "/patch", &request).await
}

async fn cancel_patch(State(api): State<ApiState>) -> Result<()> {
    audit::describe("Cancel the patch".to_owned());
    delete(&api, "/patch").await
}

async fn join_command(State(api): State<ApiState>) -> Result<Json<JoinCommand>> {
    audit::describe("Make a token with which a host can join".to_owned());
    ask(&api, |host| async move { host.send_json(Method::POST, "/join-command", &()).await }).await.map(Json)
}

async fn drain(State(api): State<ApiState>, Path(host): Path<String>) -> Result<()> {
    audit::describe(format!("Drain the host {host}"));
    post(&api, &format!("/drains/{}", path_segment(&host)), &()).await
}

async fn undo_drain(State(api): State<ApiState>, Path(host): Path<String>) -> Result<()> {
    audit::describe(format!("Let the host {host} take jobs again"));
    delete(&api, &format!("/drains/{}", path_segment(&host))).await
}

async fn preview_removal(State(api): State<ApiState>, Path(host): Path<String>) -> Result<Json<RemovalPreview>> {
    get(&api, &format!("/removals/{}", path_segment(&host))).await
}

async fn remove(
    State(api): State<ApiState>,
    Path(host): Path<String>,
    Input(request): Input<NewRemoval>,
) -> Result<()> {
    audit::describe(format!("Remove the host {host}"));
    post(&api, &format!("/removals/{}", path_segment(&host)), &request).await
}
