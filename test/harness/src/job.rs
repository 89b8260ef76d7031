//! Starts background jobs from the command line; `flynn-host run` is for interactive ones.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use flynn_discoverd_client::Client as Discoverd;
use flynn_host_client::Client;
use flynn_types::host::{ContainerConfig, HealthCheck, Job, Port, Service};
use flynn_types::id::{HostId, JobId};
use flynn_types::image::Artifact;

use crate::Host;
use crate::wait_until;

/// A service that a job offers: `NAME:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServicePort {
    pub name: String,
    pub port: u16,
}

impl std::str::FromStr for ServicePort {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text.split_once(':').and_then(|(name, port)| Some((name.to_owned(), port.parse().ok()?)));
        let (name, port) = parsed.ok_or_else(|| format!("{text:?} is not NAME:PORT"))?;
        Ok(Self { name, port })
    }
}

/// How long a new job may take to accept connections.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a job on a host, and returns its id once its services are registered.
pub fn start(
    host: Host<'_>,
    artifact: &Path,
    services: &[ServicePort],
    command: Vec<String>,
) -> anyhow::Result<String> {
    let text = std::fs::read(artifact).with_context(|| format!("read artifact {}", artifact.display()))?;
    let artifact: Artifact =
        serde_json::from_slice(&text).context("the artifact is not the JSON of an image artifact")?;
    let id = JobId::new(&host.id().parse::<HostId>()?, uuid::Uuid::new_v4());
    let port = |service: &ServicePort| Port {
        port: service.port,
        proto: "tcp".to_owned(),
        service: Some(Service {
            name: service.name.clone(),
            create: true,
            check: Some(HealthCheck { kind: "tcp".to_owned(), ..HealthCheck::default() }),
        }),
    };
    let config = ContainerConfig {
        args: command,
        // Instances of services carry it.
        env: [("FLYNN_JOB_ID".to_owned(), id.to_string())].into(),
        ports: services.iter().map(port).collect(),
        ..ContainerConfig::default()
    };
    let job = Job { id: id.to_string(), mountspecs: artifact.mountspecs(), config, resurrect: true, ..Job::default() };
    let client = Client::new(&host.url(1113)?, None)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(client.add_job(&job)).context("start the job")?;
    let discovery = Discoverd::from_list(&host.url(1111)?)?;
    for service in services {
        wait_until(
            START_TIMEOUT,
            &format!("{} is registered; `flynn-host log {id}` may say more", service.name),
            || {
                let instances = runtime.block_on(discovery.instances(&service.name)).map_err(|err| err.to_string())?;
                let ours = instances.iter().any(|instance| instance.meta.values().any(|value| *value == job.id));
                if ours { Ok(()) } else { Err(format!("{} other instances", instances.len())) }
            },
        )?;
    }
    Ok(job.id)
}
