//! Released items of `flynn_host_client`.

use crate::has_type;
use flynn_host_client::{AttachError, AttachReceiver, AttachSender, Client};
use flynn_http::{Attachment, ClientError, Download, Follow, Hijacked};
use flynn_types::host::attach::{Frame, InvalidFrame};
use flynn_types::host::{
    ActiveJob, AttachRequest, Command, DiscoverdConfig, HostStats, HostStatus, Job, JobEvent, JobStats, JobsStats,
    NetworkConfig, Port, ProviderSpec, PullCoordinate, SinkInfo, SnapshotHave, VolumeEvent, VolumeInfo, Webhook,
};
use futures_util::Stream;
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::time::Duration;

fn attach_error_variants(this: AttachError) {
    match this {
        AttachError::Request(first) => has_type::<ClientError>(first),
        AttachError::Io(first) => has_type::<std::io::Error>(first),
        AttachError::Frame(first) => has_type::<InvalidFrame>(first),
        AttachError::Refused(first) => has_type::<String>(first),
        AttachError::WouldWait | AttachError::Closed => {}
    }
}
implements!(AttachError: Send + Sync + Debug + std::error::Error + Display + From<ClientError> + From<std::io::Error> + From<InvalidFrame>);

fn attach_receiver_lasts(this: &AttachReceiver) -> bool {
    AttachReceiver::lasts(this)
}
fn attach_receiver_into_connection(this: AttachReceiver, sender: AttachSender) -> Hijacked {
    AttachReceiver::into_connection(this, sender)
}
async fn attach_receiver_attached(this: &mut AttachReceiver) -> Result<(), AttachError> {
    AttachReceiver::attached(this).await
}
async fn attach_receiver_next(this: &mut AttachReceiver) -> Result<Option<Frame>, AttachError> {
    AttachReceiver::next(this).await
}
implements!(AttachReceiver: Send);

async fn attach_sender_send(this: &mut AttachSender, frame: Frame) -> Result<(), AttachError> {
    AttachSender::send(this, frame).await
}
implements!(AttachSender: Send);

async fn client_attach(this: &Client, request: &AttachRequest) -> Result<(AttachSender, AttachReceiver), ClientError> {
    Client::attach(this, request).await
}
async fn client_attach_for_client(
    this: &Client,
    request: &AttachRequest,
) -> Result<(AttachSender, AttachReceiver), ClientError> {
    Client::attach_for_client(this, request).await
}
async fn client_attach_existing(
    this: &Client,
    request: &AttachRequest,
) -> Result<(AttachSender, AttachReceiver), AttachError> {
    Client::attach_existing(this, request).await
}
fn client_new(base: &str, auth_key: Option<&str>) -> Result<Client, ClientError> {
    Client::new(base, auth_key)
}
fn client_with_connect_patience(this: Client, patience: Duration) -> Client {
    Client::with_connect_patience(this, patience)
}
fn client_with_header(this: Client, name: &str, value: &str) -> Client {
    Client::with_header(this, name, value)
}
async fn client_jobs(this: &Client, active: bool) -> Result<BTreeMap<String, ActiveJob>, ClientError> {
    Client::jobs(this, active).await
}
async fn client_job(this: &Client, id: &str) -> Result<ActiveJob, ClientError> {
    Client::job(this, id).await
}
async fn client_add_job(this: &Client, job: &Job) -> Result<(), ClientError> {
    Client::add_job(this, job).await
}
async fn client_add_job_even_draining(this: &Client, job: &Job) -> Result<(), ClientError> {
    Client::add_job_even_draining(this, job).await
}
async fn client_stop_job(this: &Client, id: &str) -> Result<(), ClientError> {
    Client::stop_job(this, id).await
}
async fn client_signal_job(this: &Client, id: &str, signal: i32) -> Result<(), ClientError> {
    Client::signal_job(this, id, signal).await
}
async fn client_deregister_job(this: &Client, id: &str) -> Result<(), ClientError> {
    Client::deregister_job(this, id).await
}
async fn client_events(
    this: &Client,
    job: Option<&str>,
) -> Result<impl Stream<Item = Result<JobEvent, ClientError>> + Send + Unpin + use<>, ClientError> {
    Client::events(this, job).await
}
fn client_follow_events(this: &Client) -> Follow<JobEvent> {
    Client::follow_events(this)
}
async fn client_status(this: &Client) -> Result<HostStatus, ClientError> {
    Client::status(this).await
}
async fn client_stats(this: &Client) -> Result<HostStats, ClientError> {
    Client::stats(this).await
}
async fn client_job_stats(this: &Client, id: &str) -> Result<JobStats, ClientError> {
    Client::job_stats(this, id).await
}
async fn client_jobs_stats(this: &Client) -> Result<JobsStats, ClientError> {
    Client::jobs_stats(this).await
}
async fn client_configure_discoverd(this: &Client, config: &DiscoverdConfig) -> Result<(), ClientError> {
    Client::configure_discoverd(this, config).await
}
async fn client_configure_network(this: &Client, config: &NetworkConfig) -> Result<(), ClientError> {
    Client::configure_network(this, config).await
}
async fn client_set_tags(this: &Client, tags: &BTreeMap<String, String>) -> Result<(), ClientError> {
    Client::set_tags(this, tags).await
}
async fn client_check_resources(this: &Client, ports: &[Port]) -> Result<(), ClientError> {
    Client::check_resources(this, ports).await
}
async fn client_drain(this: &Client, reason: &str) -> Result<HostStatus, ClientError> {
    Client::drain(this, reason).await
}
async fn client_undrain(this: &Client) -> Result<HostStatus, ClientError> {
    Client::undrain(this).await
}
async fn client_update(this: &Client, command: &Command) -> Result<Command, ClientError> {
    Client::update(this, command).await
}
async fn client_sinks(this: &Client) -> Result<Vec<SinkInfo>, ClientError> {
    Client::sinks(this).await
}
async fn client_add_sink(this: &Client, sink: &SinkInfo) -> Result<(), ClientError> {
    Client::add_sink(this, sink).await
}
async fn client_remove_sink(this: &Client, id: &str) -> Result<(), ClientError> {
    Client::remove_sink(this, id).await
}
async fn client_volumes(this: &Client) -> Result<Vec<VolumeInfo>, ClientError> {
    Client::volumes(this).await
}
async fn client_volume(this: &Client, id: &str) -> Result<VolumeInfo, ClientError> {
    Client::volume(this, id).await
}
async fn client_create_volume(
    this: &Client,
    provider: &str,
    info: Option<&VolumeInfo>,
) -> Result<VolumeInfo, ClientError> {
    Client::create_volume(this, provider, info).await
}
async fn client_destroy_volume(this: &Client, id: &str) -> Result<(), ClientError> {
    Client::destroy_volume(this, id).await
}
async fn client_snapshot_volume(this: &Client, id: &str) -> Result<VolumeInfo, ClientError> {
    Client::snapshot_volume(this, id).await
}
async fn client_pull_snapshot(this: &Client, id: &str, from: &PullCoordinate) -> Result<VolumeInfo, ClientError> {
    Client::pull_snapshot(this, id, from).await
}
async fn client_send_snapshot(this: &Client, id: &str, haves: &[SnapshotHave]) -> Result<Download, ClientError> {
    Client::send_snapshot(this, id, haves).await
}
async fn client_volume_events(
    this: &Client,
) -> Result<impl Stream<Item = Result<VolumeEvent, ClientError>> + Send + Unpin + use<>, ClientError> {
    Client::volume_events(this).await
}
fn client_follow_volume_events(this: &Client) -> Follow<VolumeEvent> {
    Client::follow_volume_events(this)
}
async fn client_add_provider(this: &Client, provider: &ProviderSpec) -> Result<ProviderSpec, ClientError> {
    Client::add_provider(this, provider).await
}
async fn client_webhooks(this: &Client) -> Result<Vec<Webhook>, ClientError> {
    Client::webhooks(this).await
}
async fn client_add_webhook(this: &Client, webhook: &Webhook) -> Result<Webhook, ClientError> {
    Client::add_webhook(this, webhook).await
}
async fn client_remove_webhook(this: &Client, id: &str) -> Result<(), ClientError> {
    Client::remove_webhook(this, id).await
}
async fn client_collect_garbage(this: &Client) -> Result<Vec<VolumeInfo>, ClientError> {
    Client::collect_garbage(this).await
}
async fn client_join_job(this: &Client, job: Job, pair: (u16, u16)) -> Result<Attachment<Hijacked>, AttachError> {
    Client::join_job(this, job, pair).await
}
implements!(Client: Send + Sync + Clone + Debug);

#[expect(unused_qualifications, reason = "this path is a released re-export")]
const _: fn(flynn_host_client::ClientError) -> ClientError = |err| err;
