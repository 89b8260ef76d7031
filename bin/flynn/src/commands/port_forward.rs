//! `flynn port-forward`

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Shutdown};

use flynn_controller_client::Client;
use flynn_types::access::HIDDEN;
use flynn_types::controller::{NewJob, Resource, ResourceAttachment};
use flynn_types::init::INIT_PATH;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpListener, TcpStream};
use url::Url;

use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{attach, interrupt, jobs, output};

pub(super) const HELP: &str = "usage: flynn port-forward <target> [<ports>]

Reach a job or a database of an app through a port of this computer

A <target> is a job such as web.1, or a resource such as postgres or ANALYTICS. <ports> is
LOCAL or LOCAL:REMOTE; both default to the target's own port. Only this computer can connect.
";

/// Further connections wait in the listener's backlog.
const MAX_CONNECTIONS: usize = 50;

/// Each connection is a process inside the cluster, which has no more rights than the app.
enum Relay {
    /// With the id of the job.
    InJob(String),
    /// With the id of a release whose image it uses. A database can be reached while the app is down.
    OneOffJob(String),
}

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let reference = arguments.value("<target>").unwrap_or_default();
    let (local, remote) = ports(arguments.value("<ports>"))?;

    let (relay, mut url) = match super::resource::find(&controller, app, reference).await {
        Ok(attachment) => of_resource(&controller, app, &attachment).await?,
        Err(_) => of_job(&controller, app, reference).await?,
    };
    let remote = remote
        .or(url.port())
        .or(local)
        .ok_or_else(|| Failure::new(format!("{reference} declares no port: name one")))?;
    let address = format!("{}:{remote}", url.host_str().unwrap_or_default());

    let local = local.unwrap_or(remote);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local)).await;
    let listener =
        listener.map_err(|err| Failure::new(format!("cannot listen on port {local}: {err}. Name another port")))?;
    let local = listener.local_addr()?;
    interrupt::exit_on_interrupt(|| {});
    output::print_line(&format!("Forwarding {local} to port {remote} of {reference}. Press Ctrl-C to stop."))?;
    if url.password().is_some() && url.set_ip_host(local.ip()).and(url.set_port(Some(local.port()))).is_ok() {
        output::print_line(url.as_str())?;
    }

    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => {
                connections.push(forward(&controller, app, &relay, &address, accepted?.0));
            }
            Some(result) = connections.next() => if let Err(Failure::Message { text, .. }) = result {
                output::message(&text);
            },
        }
    }
}

fn ports(text: Option<&str>) -> Result<(Option<u16>, Option<u16>), Failure> {
    let parts = text.into_iter().flat_map(|text| text.splitn(2, ':'));
    let mut ports = parts.map(|part| part.parse().map_err(|_| Failure::new(format!("{part:?} is not a port"))));
    Ok((ports.next().transpose()?, ports.next().transpose()?))
}

async fn of_job(controller: &Client, app: &str, reference: &str) -> Result<(Relay, Url), Failure> {
    let job = jobs::first(controller, app, reference).await?;
    let release = controller.release(&job.release_id).await?.unwrap_or_default();
    let port = release.processes.get(&job.kind).and_then(|process| process.ports.first()).filter(|port| port.port != 0);
    let url = format!("tcp://127.0.0.1:{}", port.map(|port| port.port.to_string()).unwrap_or_default());
    Ok((Relay::InJob(job.id), url.parse().expect("a valid URL")))
}

async fn of_resource(controller: &Client, app: &str, attachment: &ResourceAttachment) -> Result<(Relay, Url), Failure> {
    let env = addresses(controller, app, &attachment.resource).await?;
    let Some(url) = first_url_with_port(&env) else {
        if env.values().any(|value| value == HIDDEN) {
            controller.check_may_reveal(app).await?;
        }
        return Err(Failure::new("no variable of this resource is a URL with a port"));
    };
    let release = controller.current_release(env.get("FLYNN_POSTGRES").map_or(app, String::as_str)).await?;
    Ok((Relay::OneOffJob(release.id), url))
}

/// Returns a resource's variables with the values that lead to its server.
async fn addresses(controller: &Client, app: &str, resource: &Resource) -> Result<BTreeMap<String, String>, Failure> {
    let all: Vec<_> = resource.env.keys().map(String::as_str).collect();
    let mut usual = all.clone();
    usual.retain(|name| name.ends_with("_URL") || *name == "FLYNN_POSTGRES");

    let env = super::resource::find(&controller.with_secrets(&usual), app, &resource.id).await?.resource.env;
    if first_url_with_port(&env).is_some() {
        return Ok(env);
    }
    // An operator's own provider may have its address under any name.
    Ok(super::resource::find(&controller.with_secrets(&all), app, &resource.id).await?.resource.env)
}

fn first_url_with_port(env: &BTreeMap<String, String>) -> Option<Url> {
    env.values().filter_map(|value| Url::parse(value).ok()).find(|url| url.port().is_some())
}

async fn forward(
    controller: &Client,
    app: &str,
    relay: &Relay,
    address: &str,
    client: TcpStream,
) -> Result<(), Failure> {
    client.set_nodelay(true)?;
    let client = client.into_std()?;
    client.set_nonblocking(false)?;
    let (input, output) = (Box::new(client.try_clone()?), Box::new(client.try_clone()?));

    let args = [INIT_PATH, "connect", address].map(str::to_owned).into();
    let result = match relay {
        Relay::InJob(job) => attach::exec(controller, app, job, args, Some((input, output))).await,
        Relay::OneOffJob(release) => {
            let job = NewJob { release_id: release.clone(), args, disable_log: true, ..NewJob::default() };
            attach::pipe(controller, app, job, input, output).await
        }
    };
    // This also ends the thread that reads from the client, which may have disconnected.
    let _ = client.shutdown(Shutdown::Both);
    result
}
