//! A real platform on one host, which gets more and more simulated hosts, apps and events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use flynn_discoverd_client::Client;
use flynn_harness::wait_until;
use flynn_scenarios::{Node, Platform, User, block_on, server};
use flynn_types::controller::{App, ExpandedFormation, app_meta};
use flynn_types::host::metadata;
use flynn_types::id::{HostId, JobId};
use http::Method;
use serde_json::json;

use super::host::{NETWORK, SimulatedHost};
use super::routers::Routers;

const APPS_PER_HOST: usize = 10;
const JOBS_PER_APP: usize = 5;
const EVENTS_PER_APP: usize = 500;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct Company<'a> {
    pub(super) platform: &'a Platform,
    user: User<'a>,
    /// Its threads are in the real host's network.
    runtime: tokio::runtime::Runtime,
    routers: Arc<Routers>,
    /// Oldest first.
    hosts: Vec<Arc<SimulatedHost>>,
    started_hosts: usize,
    pub(super) apps: Vec<App>,
}

impl<'a> Company<'a> {
    pub(super) fn on(platform: &'a Platform) -> anyhow::Result<Self> {
        let host = platform.cluster.host(0);
        host.output(["ip", "route", "add", "local", NETWORK, "dev", "lo"])?;
        keep_platform_on_real_host(platform)?;

        Ok(Self {
            platform,
            user: User::at(platform)?,
            runtime: host
                .in_network(|| tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build())??,
            routers: Arc::new(Routers::new()),
            hosts: Vec::new(),
            started_hosts: 0,
            apps: Vec::new(),
        })
    }

    pub(super) fn run(&self, line: &str) -> anyhow::Result<String> {
        let output = self.user.shell(&self.platform.cluster.dir(), line)?.output()?;
        let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        ensure!(output.status.success(), "{line}: {text}");
        Ok(text)
    }

    /// The shell takes the time, because starting a process from this one takes longer with each simulated job.
    pub(super) fn time(&self, command: &str) -> anyhow::Result<Duration> {
        let output = self.run(&format!("start=$(date +%s%N); {command}; echo $(($(date +%s%N) - start))"))?;
        Ok(Duration::from_nanos(output.lines().last().unwrap_or_default().parse()?))
    }

    /// Runs SQL in the controller's database. A job of `flynn pg psql` would be placed on a simulated host.
    fn query(&self, statement: &str) -> anyhow::Result<String> {
        let server = self.platform.database().ok().and_then(|state| state.primary).context("no primary")?.addr;
        let url = format!(
            "postgres://flynn:$(flynn -a postgres env get PGPASSWORD)@{server}/$(flynn -a controller env get PGDATABASE)"
        );
        self.run(&format!("psql {url} -Atc \"{statement}\""))
    }

    /// Adds hosts, and as many apps, jobs and events as belong to that size.
    pub(super) fn grow_to(&mut self, hosts: usize) -> anyhow::Result<()> {
        self.add_hosts(hosts - self.hosts.len())?;
        let first = self.apps.len();
        for number in first..hosts * APPS_PER_HOST {
            self.add_app(number)?;
        }
        self.wait_until_all_jobs_run()?;

        // Without triggers, and with ids below all others, so that the controller does not send these as new events.
        let insert = format!(
            "SET session_replication_role = replica;
            INSERT INTO events (event_id, app_id, object_type, object_id, data)
            SELECT -(n * 10000 + number), app_id, 'job', md5(name || n)::uuid, jsonb_build_object('app', app_id, 'state', 'down')
            FROM (SELECT *, substring(name FROM '^app([0-9]+)')::int AS number FROM apps) apps, generate_series(1, {EVENTS_PER_APP}) n
            WHERE number >= {first}"
        );
        for statement in [&insert, "VACUUM ANALYZE", "CHECKPOINT"] {
            self.query(statement)?;
        }
        self.wait_until_all_jobs_are_recorded()
    }

    pub(super) fn add_hosts(&mut self, count: usize) -> anyhow::Result<()> {
        for _ in 0..count {
            self.started_hosts += 1;
            let discoverd = Client::from_list(&format!("http://{}:1111", self.platform.cluster.host(0).ip()))?;
            let starting = SimulatedHost::start(self.started_hosts, discoverd, Arc::clone(&self.routers));
            self.hosts.push(self.runtime.block_on(self.runtime.spawn(starting))??);
        }
        Ok(())
    }

    fn add_app(&mut self, number: usize) -> anyhow::Result<()> {
        let app = json!({ "name": format!("app{number}"), "meta": { app_meta::MIN_UPTIME: "0" } });
        let app: App = serde_json::from_value(self.platform.call(Method::POST, "/apps", app)?)?;
        let release = self.platform.release(&app, &server("one"))?;
        self.platform.set_release(&app, &release)?;

        let formation = json!({ "processes": { "web": JOBS_PER_APP }, "tags": { "web": { "kind": "simulated" } } });
        self.platform.call(Method::PUT, &format!("/apps/{}/formations/{}", app.id, release.id), formation)?;
        self.apps.push(app);
        Ok(())
    }

    /// Returns when the other hosts run all jobs.
    pub(super) fn lose_hosts(&mut self, count: usize) -> anyhow::Result<()> {
        self.hosts.drain(..count).for_each(|host| host.lose_power());
        self.wait_until_all_jobs_run()
    }

    /// Returns when the new scheduler has started a job, and stopped it again.
    pub(super) fn restart_scheduler(&self) -> anyhow::Result<()> {
        let host = self.platform.cluster.host(0);
        let node = Node::of(host);
        let mut jobs = block_on(node.api().jobs(true))?.into_values();
        let old = jobs.find(|active| active.job.meta(metadata::TYPE) == "scheduler").context("no scheduler runs")?;
        node.stop(&old.job.id)?;
        node.add(&old.again(&JobId::new(&host.id().parse::<HostId>()?, uuid::Uuid::new_v4())))?;

        self.run(&format!(
            "for count in {} {JOBS_PER_APP}; do flynn -a app0 scale web=$count,kind=simulated; done",
            JOBS_PER_APP + 1
        ))?;
        Ok(())
    }

    fn wait_until_all_jobs_run(&self) -> anyhow::Result<()> {
        wait_until(SETTLE_TIMEOUT, "all jobs run", || {
            let running: usize = self.hosts.iter().map(|host| host.job_count()).sum();
            if running == self.apps.len() * JOBS_PER_APP { Ok(()) } else { Err(format!("{running} run")) }
        })
    }

    pub(super) fn wait_until_all_jobs_are_recorded(&self) -> anyhow::Result<()> {
        let query = "SELECT count(*) FROM job_cache WHERE state = 'up' AND host_id LIKE 'simulated%'";
        let expected = (self.apps.len() * JOBS_PER_APP).to_string();
        wait_until(SETTLE_TIMEOUT, "the controller has all jobs", || {
            let count = self.query(query);
            if count.as_ref().is_ok_and(|count| *count == expected) { Ok(()) } else { Err(count) }
        })
    }
}

/// The platform's jobs would do nothing on a simulated host.
fn keep_platform_on_real_host(platform: &Platform) -> anyhow::Result<()> {
    let host = platform.cluster.host(0);
    host.output(["flynn-host", "tags", "set", &host.id(), "kind=real"])?;

    let formations = platform.call(Method::GET, "/formations?active=true", ().into())?;
    for formation in serde_json::from_value::<Vec<ExpandedFormation>>(formations)? {
        let tags: BTreeMap<_, _> = formation.processes.keys().map(|kind| (kind, json!({ "kind": "real" }))).collect();
        let (app, release) = formation.app.zip(formation.release).context("a formation is incomplete")?;
        let path = format!("/apps/{}/formations/{}?force=true", app.id, release.id);
        platform.call(Method::PUT, &path, json!({ "processes": formation.processes, "tags": tags }))?;
    }
    Ok(())
}
