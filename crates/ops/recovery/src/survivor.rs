//! The surviving host, as the command sees it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use flynn_cluster_client::Cluster;
use flynn_host_client::Client as HostClient;
use flynn_types::discoverd::Instance;
use flynn_types::host::metadata;
use flynn_types::sirenia::{ClusterState, Role};
use sqlx::PgConnection;
use sqlx::postgres::{PgConnectOptions, PgSslMode};

use crate::Losses;
use crate::api::{PATH, Situation};

pub(crate) const POSTGRES: &str = "postgres";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Survivor {
    pub id: String,
    pub(crate) cluster: Cluster,
    pub(crate) api: flynn_http::Client,
    pub(crate) situation: Situation,
    pub(crate) host: HostClient,
    inspected_at: Instant,
}

impl Survivor {
    /// Asks the daemon at `address`. Fails if its cluster needs no recovery, or cannot be recovered from this host.
    pub async fn inspect(address: &str, cluster: Cluster) -> anyhow::Result<Self> {
        let host = cluster.host_client(address)?;
        let id = host.status().await.context("this host's daemon must be running")?.id;
        let api = cluster.host_api(address, "").with_timeout(REQUEST_TIMEOUT);
        let situation = api.get_json(PATH).await?;

        let survivor = Self { id, cluster, api, situation, host, inspected_at: Instant::now() };
        ensure!(
            survivor.database_role().is_some(),
            "this host has no copy of the database: recover on a host that has one, or use flynn-host bootstrap --from-backup on new hosts"
        );
        Ok(survivor)
    }

    /// Whether an earlier command has passed the point of no return.
    pub fn has_begun(&self) -> bool {
        self.situation.has_begun
    }

    pub fn lost_hosts(&self) -> BTreeSet<&str> {
        self.situation.lost_nodes.values().map(String::as_str).collect()
    }

    fn database_role(&self) -> Option<Role> {
        self.own_peer(self.situation.database.as_ref()?).map(|(role, _)| role)
    }

    /// The primary and the sync have every commit that was acknowledged.
    fn has_all_rows(&self) -> bool {
        matches!(self.database_role(), Some(Role::Primary | Role::Sync))
    }

    pub(crate) fn own_peer<'a>(&self, state: &'a ClusterState) -> Option<(Role, &'a Instance)> {
        let roles = [
            (Role::Primary, state.primary.as_slice()),
            (Role::Sync, state.sync.as_slice()),
            (Role::Async, &state.asyncs),
            (Role::Deposed, &state.deposed),
        ];
        roles.into_iter().find_map(|(role, peers)| Some((role, peers.iter().find(|peer| self.runs(peer))?)))
    }

    pub(crate) fn runs(&self, instance: &Instance) -> bool {
        instance.meta.get("FLYNN_JOB_ID").is_some_and(|job| job.split('-').next() == Some(&self.id))
    }

    /// Returns one line for each kind of data that this host has.
    pub async fn describe_holdings(&self) -> anyhow::Result<Vec<String>> {
        let role = self.database_role().unwrap_or_default();
        let rows = if self.has_all_rows() { "every acknowledged row" } else { "the rows that had reached it" };
        let mut lines = vec![format!("the {role} of {POSTGRES}, with {rows}")];

        let mut volumes = BTreeSet::new();
        for job in self.host.jobs(false).await?.into_values().map(|active| active.job) {
            for volume in job.config.volumes.iter().filter(|volume| !volume.delete_on_stop) {
                volumes.insert(format!(
                    "the volume {} of {}.{}",
                    volume.target,
                    job.meta(metadata::APP_NAME),
                    job.meta(metadata::TYPE)
                ));
            }
        }
        lines.extend(volumes);
        Ok(lines)
    }

    /// Fails while this host's database is stopped. After a reboot, it starts only once discovery has a leader again.
    pub async fn losses(&self) -> anyhow::Result<Losses> {
        let name = self.situation.controller_database.as_ref().context("no controller has named its database")?;
        let mut controller = self.connect(name).await?;
        let mut losses = Losses::default();

        losses.find_volumes(&mut controller, &self.lost_hosts(), self.inspected_at.elapsed()).await?;
        if let Some(name) = &self.situation.blobstore_database {
            losses.find_code(&mut controller, &mut self.connect(name).await?, &self.lost_hosts()).await?;
        }
        if !self.has_all_rows() {
            losses.find_databases(&mut controller).await?;
        }
        Ok(losses)
    }

    async fn connect(&self, database: &str) -> anyhow::Result<PgConnection> {
        let jobs = self.host.jobs(true).await?;
        let peer = jobs.values().find(|active| {
            active.job.is_system()
                && active.job.meta(metadata::APP_NAME) == POSTGRES
                && active.job.meta(metadata::TYPE) == POSTGRES
        });
        let peer = peer.context("the database does not run")?;
        let password = peer.job.config.env.get("PGPASSWORD").context("the database has no password")?;

        let options =
            PgConnectOptions::new_without_pgpass().host(&peer.internal_ip).port(5432).ssl_mode(PgSslMode::Disable);
        let options = options.username("flynn").password(password).database(database);
        Ok(tokio::time::timeout(REQUEST_TIMEOUT, flynn_database::connect(&options)).await??)
    }
}
