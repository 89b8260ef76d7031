//! The surviving host, as the command sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use chrono::Utc;
use flynn_cluster_client::Cluster;
use flynn_host_client::Client as HostClient;
use flynn_inventory::{Extent, Inventory, Server, host_of, members};
use flynn_types::discoverd::Instance;
use flynn_types::host::metadata;
use flynn_types::sirenia::{ClusterState, Role};
use flynn_types::time::GoTime;
use sqlx::PgConnection;
use sqlx::postgres::{PgConnectOptions, PgSslMode};

use crate::Losses;
use crate::api::{Before, PATH, Situation};

pub(crate) const POSTGRES: &str = "postgres";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Survivor {
    pub id: String,
    pub(crate) cluster: Cluster,
    pub(crate) api: flynn_http::Client,
    pub(crate) situation: Situation,
    pub(crate) host: HostClient,
    before: Before,
}

impl Survivor {
    /// Asks the daemon at `address`. Fails if its cluster needs no recovery, or cannot be recovered from this host.
    pub async fn inspect(address: &str, cluster: Cluster) -> anyhow::Result<Self> {
        let host = cluster.host_client(address)?;
        let id = host.status().await.context("this host's daemon must be running")?.id;
        let api = cluster.host_api(address, "").with_timeout(REQUEST_TIMEOUT);
        let mut situation: Situation = api.get_json(PATH).await?;

        // An earlier daemon knows only the state of the platform's server. All other replicas then count as outdated.
        let before = situation.before.take().unwrap_or_else(|| {
            let servers = situation.database.clone().map(|state| (POSTGRES.to_owned(), state));
            Before {
                at: GoTime::from(Utc::now()),
                servers: servers.into_iter().collect(),
                own_databases: BTreeMap::new(),
            }
        });
        let survivor = Self { id, cluster, api, situation, host, before };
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

    pub(crate) fn own_peer<'a>(&self, state: &'a ClusterState) -> Option<(Role, &'a Instance)> {
        members(state).into_iter().find(|(_, peer)| self.runs(peer))
    }

    pub(crate) fn runs(&self, instance: &Instance) -> bool {
        host_of(instance) == self.id
    }

    /// Returns one line for each database peer and each volume that this host has.
    pub async fn describe_holdings(&self) -> anyhow::Result<Vec<String>> {
        // While the platform's database is stopped, the lines only lack the names of apps.
        let inventory = self.inventory().await.unwrap_or_default();

        let mut lines = Vec::new();
        for (name, state) in &self.before.servers {
            if let Some(mut server) = inventory.server(name).cloned().or_else(|| Server::of_state(name, state)) {
                self.before.apply_report(&mut server, &self.id);
                lines.extend(describe_peer(&server, &self.id));
            }
        }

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
        let mut losses = Losses::default();
        losses.find_data(&self.inventory().await?, &self.lost_hosts());

        if let Some(name) = &self.situation.blobstore_database {
            let mut controller = self.connect_to_controller().await?;
            losses.find_code(&mut controller, &mut self.connect(name).await?, &self.lost_hosts()).await?;
        }
        Ok(losses)
    }

    /// Returns the inventory as it was before the recovery.
    async fn inventory(&self) -> anyhow::Result<Inventory> {
        let mut records = flynn_database::inventory::read(&mut self.connect_to_controller().await?).await?;

        // The cluster gives up the volumes of the lost hosts during the recovery.
        for volume in &mut records.volumes {
            volume.decommissioned_at.take_if(|at| *at > self.before.at);
        }

        let mut inventory = Inventory::new(&records);
        for server in &mut inventory.servers {
            if let Some(state) = self.before.servers.get(&server.name) {
                server.assign_roles(state, &[]);
                self.before.apply_report(server, &self.id);
            }
        }
        Ok(inventory)
    }

    async fn connect_to_controller(&self) -> anyhow::Result<PgConnection> {
        self.connect(self.situation.controller_database.as_ref().context("no controller has named its database")?).await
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

/// Describes the peer of a server on this host as if all other hosts were gone.
fn describe_peer(server: &Server, host: &str) -> Option<String> {
    let role = match server.replica_on(host)?.role {
        Role::Unknown => "a peer".to_owned(),
        Role::Deposed => "a former primary".to_owned(),
        role => format!("the {role}"),
    };
    let rows = match server.extent(|other| other != host) {
        None => "every acknowledged row",
        Some(Extent::NewestWrites) => "the rows that had reached it",
        Some(Extent::PerhapsEverything | Extent::Everything) => "perhaps no rows, because its database does not run",
    };

    let mut line = format!("{role} of {}, with {rows}", server.name);
    let apps: BTreeSet<String> = server.tenants.iter().flat_map(|tenant| tenant.owners()).collect();
    if !apps.is_empty() {
        line += &format!(" (used by {})", Vec::from_iter(apps).join(", "));
    }
    Some(line)
}

#[cfg(test)]
mod tests {
    use flynn_types::sirenia::DatabaseInfo;

    use super::*;

    fn peer(host: &str) -> Option<Instance> {
        Some(Instance::new("tcp", "10.0.0.1:5432", [("FLYNN_JOB_ID".to_owned(), format!("{host}-1"))].into()))
    }

    #[test]
    fn a_sync_promises_every_row_only_if_it_had_caught_up() {
        let state =
            ClusterState { primary: peer("a"), sync: peer("b"), init_wal: "2@0/03000000".into(), ..Default::default() };
        for (position, expected) in [
            (Some("2@0/03000000"), "every acknowledged row"),
            (Some("1@0/02000000"), "the rows that had reached it"),
            (None, "the rows that had reached it"),
            (Some(""), "perhaps no rows, because its database does not run"),
        ] {
            let info =
                |xlog: &str| DatabaseInfo { running: true, user_exists: true, xlog: xlog.into(), ..Default::default() };
            let before = Before {
                at: GoTime::default(),
                servers: [(POSTGRES.to_owned(), state.clone())].into(),
                own_databases: position.map(|xlog| (POSTGRES.to_owned(), info(xlog))).into_iter().collect(),
            };
            let mut server = Server::of_state(POSTGRES, &state).unwrap();

            before.apply_report(&mut server, "b");

            assert_eq!(describe_peer(&server, "b").unwrap(), format!("the sync of postgres, with {expected}"));
        }
    }
}
