//! Deploys the controller's own replicated database while clients write.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use flynn_test_postgres::Database;
use flynn_types::controller::{App, Deployment, DeploymentEvent, DeploymentStatus, Event, Release};
use flynn_types::sirenia::ClusterState;
use http::Method;
use serde_json::{Value, json};
use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, Executor as _, PgConnection};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::cluster::{Cluster, data, wait_until};
use crate::database_hosts::{BROKEN, Hosts, KIND, Machines};

/// The longest allowed write outage while the sync replaces the primary.
const MAX_OUTAGE_SECONDS: u64 = 15;
/// Longest time for one commit; after it, the connection is given up.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Writes one row after another, and remembers what was acknowledged and when.
struct Writer {
    acknowledged: Arc<Mutex<Vec<(i64, Instant)>>>,
    _task: AbortOnDropHandle<()>,
}

impl Writer {
    async fn start(leader: PgConnectOptions) -> Self {
        let mut first = PgConnection::connect_with(&leader).await.expect("connect");
        first.execute("CREATE TABLE written (n bigint)").await.expect("a table");
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let task = AbortOnDropHandle::new(tokio::spawn(write(leader, Arc::clone(&acknowledged))));
        let writer = Self { acknowledged, _task: task };
        writer.wait_for_commits(50).await;
        writer
    }

    fn count(&self) -> usize {
        self.acknowledged.lock().expect("no panic").len()
    }

    async fn wait_for_commits(&self, count: usize) {
        let desired = self.count() + count;
        wait_until("more is written", async || (self.count() >= desired).then_some(())).await;
    }

    /// Asserts that every acknowledged row exists. Returns the longest gap between commits.
    async fn check(&self, leader: &PgConnectOptions) -> Duration {
        let acknowledged = self.acknowledged.lock().expect("no panic").clone();
        let mut connection = PgConnection::connect_with(leader).await.expect("connect");
        let rows = sqlx::query_scalar::<_, i64>("SELECT n FROM written ORDER BY n").fetch_all(&mut connection).await;
        let rows = rows.expect("read");
        let lost: Vec<_> = acknowledged.iter().filter(|(number, _)| rows.binary_search(number).is_err()).collect();
        assert!(lost.is_empty(), "of {} acknowledged commits these are lost: {lost:?}", acknowledged.len());
        let pauses = acknowledged.windows(2).map(|pair| pair[1].1 - pair[0].1);
        pauses.max().expect("commits")
    }
}

/// Does not rest between commits, so that one is in flight when the primary changes.
async fn write(leader: PgConnectOptions, acknowledged: Arc<Mutex<Vec<(i64, Instant)>>>) {
    let mut number = 0;
    loop {
        let connecting = tokio::time::timeout(COMMIT_TIMEOUT, PgConnection::connect_with(&leader)).await;
        let Ok(Ok(mut connection)) = connecting else {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        loop {
            number += 1;
            let commit = sqlx::query("INSERT INTO written VALUES ($1)").bind(number).execute(&mut connection);
            match tokio::time::timeout(COMMIT_TIMEOUT, commit).await {
                Ok(Ok(_)) => acknowledged.lock().expect("no panic").push((number, Instant::now())),
                _ => break,
            }
        }
    }
}

/// A cluster whose controller has its database on the peers of the app `postgres`.
struct Rig {
    cluster: Cluster,
    machines: Arc<Machines>,
    app: App,
    old: Release,
    _running: [AbortOnDropHandle<()>; 2],
}

impl Rig {
    async fn start(peers: u8) -> Self {
        let machines = Arc::new(Machines::new().await);
        let app = Uuid::new_v4().to_string();
        let release = Uuid::new_v4().to_string();
        let leader = machines.leader();
        let hosts = Hosts::begin(Arc::clone(&machines), &app, &release, peers).await;
        wait_until("the database takes writes", async || {
            let mut connection = PgConnection::connect_with(&leader).await.ok()?;
            flynn_controller::migrate(&mut connection).await.ok()
        })
        .await;
        let cluster = Cluster::on(Database::at(leader), Some(machines.discovery.clone()), |_| {}).await;
        let app = json!({ "id": app, "name": KIND, "strategy": "sirenia", "deploy_timeout": 120 });
        let app: App = cluster.send(Method::POST, "/apps", &app).await;
        let old = cluster.database_release(&app, Some(&release), peers).await;
        cluster.deploy(&app, &old).await;
        let running = AbortOnDropHandle::new(tokio::spawn(hosts.run(cluster.controller())));
        cluster.scale(&app, &old, &[(KIND, i64::from(peers)), ("web", 1)]).await;
        let one_off = machines.run_one_off_jobs().await;
        Self { cluster, machines, app, old, _running: [running, one_off] }
    }

    async fn deploy(&self, peers: u8) -> (Release, Deployment) {
        let new = self.cluster.database_release(&self.app, None, peers).await;
        let deployment = self.cluster.deploy(&self.app, &new).await;
        (new, deployment)
    }

    /// Returns the deployment's progress events: `starting N`, `up N`, `stopping O`, `down O`.
    async fn progress(&self, deployment: &Deployment) -> Option<Vec<String>> {
        let path = format!("/events?object_types=deployment&object_id={}", deployment.id);
        let mut events: Vec<Event> = self.cluster.http.get_json(&path).await.ok()?;
        events.reverse();
        let text = |event: DeploymentEvent| {
            let release = if event.release_id == deployment.new_release_id { "N" } else { "O" };
            assert_eq!(event.job_type, KIND);
            event.job_state.map(|state| format!("{} {release}", state.as_str()))
        };
        let running = events.iter().map(data::<DeploymentEvent>);
        Some(running.filter(|event| event.status == Some(DeploymentStatus::Running)).filter_map(text).collect())
    }

    async fn state(&self) -> ClusterState {
        let meta = self.machines.discovery.meta(KIND).await.expect("discovery").expect("a state");
        ClusterState::from_meta(&meta).expect("it is one").expect("a cluster")
    }

    /// Returns the releases of all members, including deposed ones.
    async fn releases(&self) -> Vec<String> {
        let of = |member: &flynn_types::discoverd::Instance| member.meta["FLYNN_RELEASE_ID"].clone();
        self.state().await.members().map(of).collect()
    }
}

impl Cluster {
    async fn database_body(&self, app: &App, peers: u8) -> Value {
        let mut release = self.release_body(app, &[KIND, "web"]).await;
        release["processes"][KIND]["service"] = KIND.into();
        release["env"] = json!({ "SIRENIA_PROCESS": KIND, "SINGLETON": (peers == 1).to_string() });
        release
    }

    async fn database_release(&self, app: &App, id: Option<&str>, peers: u8) -> Release {
        let mut release = self.database_body(app, peers).await;
        if let Some(id) = id {
            release["id"] = id.into();
        }
        self.send(Method::POST, "/releases", &release).await
    }
}

/// Deploys while clients write, and kills the worker after each of this many events.
#[expect(clippy::print_stderr, reason = "the length of the outage is a result")]
async fn deployed(peers: u8, kills: &[usize]) {
    let rig = Rig::start(peers).await;
    let leader = rig.machines.leader();
    let writer = Writer::start(leader.clone()).await;
    let (new, deployment) = rig.deploy(peers).await;
    for events in kills {
        let worker = rig.cluster.worker().await;
        wait_until("the deployment is so far", async || {
            (rig.progress(&deployment).await?.len() >= *events).then_some(())
        })
        .await;
        worker.kill().await;
    }
    let worker = rig.cluster.worker().await;
    let end = rig.cluster.wait_until_finished(&deployment).await;
    assert_eq!((end.status, end.error.as_str()), (Some(DeploymentStatus::Complete), ""));
    writer.wait_for_commits(50).await;
    let outage = writer.check(&leader).await;
    eprintln!("{peers} peers: {} commits, none lost; longest pause {outage:?}", writer.count());
    assert!(outage < flynn_test_support::timeout::seconds(MAX_OUTAGE_SECONDS), "writes failed for {outage:?}");
    assert_eq!(rig.releases().await, vec![new.id.clone(); usize::from(peers)]);
    assert_eq!(rig.machines.discovery.instances(KIND).await.expect("discovery").len(), usize::from(peers));
    assert!(rig.state().await.deposed.is_empty());
    let expected = BTreeMap::from([(KIND.to_owned(), i64::from(peers)), ("web".to_owned(), 1)]);
    assert_eq!(rig.cluster.counts(&rig.app, &new).await, Some(expected));
    let old = rig.cluster.counts(&rig.app, &rig.old).await.unwrap_or_default();
    assert_eq!(old.values().sum::<i64>(), 0);
    assert_eq!(rig.cluster.get::<App>("/apps/postgres").await.release_id, new.id);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_peers_are_replaced_under_their_controller_and_no_commit_is_lost() {
    deployed(3, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_that_are_killed_leave_no_half_replaced_database() {
    deployed(3, &[1, 3, 6, 9]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn five_peers_and_a_worker_that_is_killed() {
    deployed(5, &[8]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_singleton_is_deployed_although_its_controller_is_down_meanwhile() {
    deployed(1, &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_whose_peers_do_not_start_is_taken_back_and_no_commit_is_lost() {
    broken(3, "postgres job failed to start: got down job event").await;
}

/// A rollback would be impossible without the controller's database.
#[tokio::test(flavor = "multi_thread")]
async fn a_single_database_is_not_touched_for_a_release_that_does_not_start() {
    broken(1, "the new release does not start: ").await;
}

async fn broken(peers: u8, reason: &str) {
    let rig = Rig::start(peers).await;
    let leader = rig.machines.leader();
    let writer = Writer::start(leader.clone()).await;
    let mut release = rig.cluster.database_body(&rig.app, peers).await;
    release["env"][BROKEN] = "true".into();
    let new: Release = rig.cluster.send(Method::POST, "/releases", &release).await;
    let deployment = rig.cluster.deploy(&rig.app, &new).await;
    let worker = rig.cluster.worker().await;
    let end = rig.cluster.wait_until_finished(&deployment).await;
    assert_eq!(end.status, Some(DeploymentStatus::Failed));
    assert!(end.error.starts_with(reason), "{}", end.error);
    writer.wait_for_commits(50).await;
    writer.check(&leader).await;
    assert_eq!(rig.releases().await, vec![rig.old.id.clone(); usize::from(peers)]);
    assert_eq!(rig.cluster.counts(&rig.app, &new).await, None);
    let old = BTreeMap::from([(KIND.to_owned(), i64::from(peers)), ("web".to_owned(), 1)]);
    assert_eq!(rig.cluster.counts(&rig.app, &rig.old).await, Some(old));
    worker.stop().await;
}
