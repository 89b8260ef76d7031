//! The cluster as the commands see it: its hosts, found through discovery.

use anyhow::{Context as _, anyhow, bail};
use flynn_discoverd_client::Client as Discoverd;
use flynn_host_client::Client as HostClient;
use flynn_types::discoverd::Instance;
use flynn_types::host::ActiveJob;
use flynn_types::secret::Secret;
use futures_util::future::join_all;

/// Service under which the daemons register.
pub(super) const HOST_SERVICE: &str = "flynn-host";
const DEFAULT_DISCOVERD: &str = "http://127.0.0.1:1111";

/// A host as discovery shows it.
pub(super) struct HostEntry {
    pub(super) id: String,
    /// `ip:port` of its API.
    pub(super) addr: String,
    pub(super) instance: Instance,
    pub(super) client: HostClient,
}

pub(super) struct Cluster {
    pub(super) discoverd: Discoverd,
    auth_key: Option<Secret>,
}

impl Cluster {
    /// The cluster of `DISCOVERD`, by default that of this host.
    pub(super) fn connect() -> anyhow::Result<Self> {
        let text = std::env::var("DISCOVERD").unwrap_or_default();
        let text = if text.is_empty() || text == "none" { DEFAULT_DISCOVERD } else { &text };
        let discoverd = Discoverd::from_list(text).with_context(|| format!("invalid DISCOVERD {text:?}"))?;
        let auth_key = std::env::var("FLYNN_HOST_AUTH_KEY").ok().filter(|key| !key.is_empty()).map(Secret::new);
        Ok(Self { discoverd, auth_key })
    }

    /// Returns the key of the host API, if one is set.
    pub(super) fn host_key(&self) -> Option<String> {
        self.auth_key.as_ref().map(|key| key.expose().clone())
    }

    /// Returns the client for releases and updates.
    pub(super) fn updates(&self) -> flynn_update::Cluster {
        flynn_update::Cluster::new(self.discoverd.clone(), self.auth_key.clone())
    }

    /// Returns the client for drains, patches and removals.
    pub(super) fn lifecycle(&self) -> flynn_lifecycle::Cluster {
        flynn_lifecycle::Cluster::new(self.discoverd.clone(), self.auth_key.clone())
    }

    /// Returns a client for the endpoints that the host's own client lacks.
    pub(super) fn api(&self, host: &HostEntry) -> flynn_http::Client {
        self.updates().host_api(&host.addr, "")
    }

    /// All registered hosts, by id.
    pub(super) async fn hosts(&self) -> anyhow::Result<Vec<HostEntry>> {
        let instances = self.discoverd.instances(HOST_SERVICE).await.context("ask discoverd for the hosts")?;
        let mut hosts = Vec::new();
        for instance in instances {
            let id = instance.meta.get("id").cloned().unwrap_or_default();
            let client = HostClient::new(
                &format!("http://{}", instance.addr),
                self.auth_key.as_ref().map(|key| key.expose().as_str()),
            )?;
            hosts.push(HostEntry { id, addr: instance.addr.clone(), instance, client });
        }
        hosts.sort_by(|a, b| a.id.cmp(&b.id));
        if hosts.is_empty() {
            bail!("no hosts found");
        }
        Ok(hosts)
    }

    pub(super) async fn host(&self, id: &str) -> anyhow::Result<HostEntry> {
        let hosts = self.hosts().await?;
        let ids = hosts.iter().map(|host| host.id.as_str()).collect::<Vec<_>>().join(", ");
        hosts.into_iter().find(|host| host.id == id).ok_or_else(|| anyhow!("unknown host {id:?}: there are {ids}"))
    }

    /// The host that a job's id names.
    pub(super) async fn host_of(&self, job: &str) -> anyhow::Result<HostClient> {
        let id = job.parse::<flynn_types::id::JobId>().ok().and_then(|id| id.host().map(str::to_owned));
        let Some(id) = id else { bail!("invalid ID") };
        Ok(self.host(&id).await?.client)
    }

    pub(super) async fn find_job(&self, id: &str) -> anyhow::Result<(HostClient, ActiveJob)> {
        let host = self.host_of(id).await?;
        match host.job(id).await {
            Ok(job) => Ok((host, job)),
            Err(err) if err.is_not_found() => bail!("no such job"),
            Err(err) => Err(err).context("ask the host for the job"),
        }
    }

    /// Returns the jobs of all reachable hosts, and warns about the other hosts.
    pub(super) async fn jobs(&self, active: bool) -> anyhow::Result<Vec<ActiveJob>> {
        let hosts = self.hosts().await?;
        let responses = join_all(hosts.iter().map(|host| host.client.jobs(active))).await;
        let mut jobs = Vec::new();
        for (host, response) in hosts.iter().zip(responses) {
            match response {
                Ok(response) => jobs.extend(response.into_values()),
                Err(err) => warn(&format!("host {} ({}) does not answer: {err}", host.id, host.addr)),
            }
        }
        Ok(jobs)
    }
}

/// Prints a line to stderr, ignoring errors.
pub(super) fn warn(text: &str) {
    use std::io::Write as _;
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// Fails unless the operator types "yes".
pub(super) fn confirm(question: &str) -> anyhow::Result<()> {
    use std::io::Write as _;
    super::print(&format!("{question} (yes/no): "));
    std::io::stdout().flush()?;
    let answer = std::io::stdin().lines().next().transpose()?.unwrap_or_default();
    anyhow::ensure!(["y", "yes"].contains(&answer.trim()), "\nnothing was changed; --yes skips the question");
    Ok(())
}
