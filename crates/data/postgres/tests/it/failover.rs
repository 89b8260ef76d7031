//! PostgreSQL 17 in its image, under the faults that every engine must survive.

use std::collections::BTreeSet;
use std::net::IpAddr;

use flynn_postgres::{Account, PeerConfig, Quotas, Settings};
use flynn_test_appliance::{ADMIN_PASSWORD, APP_PASSWORD, Cluster, Engine, PeerJob, SqlEngine, scenarios, wait_until};
use sqlx::{ConnectOptions as _, Executor as _, PgConnection};

struct Session(PgConnection);

#[async_trait::async_trait]
impl Engine for Session {
    const IMAGE: &str = "postgres-17-server";
    const PORT: u16 = 5432;
    const HAS_NETWORK: bool = true;

    async fn prepare(cluster: &Cluster<Self>) {
        let admin = format!("psql postgres://flynn:{ADMIN_PASSWORD}@leader.db.discoverd/postgres");
        let create = format!("-c \"CREATE USER shop PASSWORD '{APP_PASSWORD}'\" -c 'CREATE DATABASE shop OWNER shop'");
        cluster.shell(&format!("{admin} {create}")).await.unwrap();

        let url = format!("postgres://shop:{APP_PASSWORD}@leader.db.discoverd");
        cluster.shell(&format!("psql {url} -c 'CREATE TABLE numbers (n bigint PRIMARY KEY)'")).await.unwrap();
    }

    async fn connect(ip: IpAddr) -> Option<Self> {
        let options = crate::rig::connect_options(&ip.to_string(), Self::PORT);
        options.username("shop").password(APP_PASSWORD).database("shop").connect().await.ok().map(Self)
    }

    async fn write(&mut self, number: u64, _: bool) -> bool {
        sqlx::query("INSERT INTO numbers VALUES ($1)").bind(number.cast_signed()).execute(&mut self.0).await.is_ok()
    }

    async fn read(&mut self) -> Option<BTreeSet<u64>> {
        let numbers = sqlx::query_scalar("TABLE numbers").fetch_all(&mut self.0).await.ok()?;
        Some(numbers.into_iter().map(i64::cast_unsigned).collect())
    }
}

#[async_trait::async_trait]
impl SqlEngine for Session {
    const COPY_MESSAGE: &str = "copying the upstream's data";

    async fn execute(&mut self, statement: &'static str) -> bool {
        self.0.execute(statement).await.is_ok()
    }
}

pub(crate) async fn run_peer(job: PeerJob) {
    let settings = Settings {
        volume: "/data".into(),
        listen: job.ip,
        port: Session::PORT,
        password: ADMIN_PASSWORD.into(),
        account: Account::of_server().unwrap(),
        certificate: None,
        size: flynn_postgres::ServerSize::Standard,
    };
    let config = PeerConfig { settings, quotas: Quotas::from_vars(&|_| None).unwrap(), membership: job.membership };
    flynn_postgres::run(config, job.listener, job.shutdown).await.unwrap();
}

#[tokio::test]
async fn commits_survive_kills() {
    scenarios::kills::<Session>().await;
}

#[tokio::test]
async fn an_app_writes_through_freezes_and_maintenance() {
    let mut cluster = scenarios::freezes::<Session>().await;
    scenarios::replace_standbys(&mut cluster).await;
    scenarios::switch_over_during_transactions(&mut cluster).await;
    replace_the_sync_by_a_peer_that_hangs(&mut cluster).await;
}

/// New writes are refused after a while. The commit that already waits gets no answer until a sync has it.
async fn replace_the_sync_by_a_peer_that_hangs(cluster: &mut Cluster<Session>) {
    let roles = cluster.wait_until_whole().await;
    let mut early = Session::connect(cluster.ip(roles.primary)).await.unwrap();
    let mut late = Session::connect(cluster.ip(roles.primary)).await.unwrap();
    let options = crate::rig::connect_options(&cluster.ip(roles.primary).to_string(), Session::PORT);
    let mut admin = options.username("flynn").password(ADMIN_PASSWORD).database("postgres").connect().await.unwrap();

    cluster.freeze(roles.last);
    cluster.kill(&[roles.sync]).await;
    wait_until("the primary reports that it takes no writes", async || {
        cluster.status(roles.primary).await?.database.filter(|database| !database.read_write)
    })
    .await;
    let commit = tokio::spawn(async move { early.write(0, true).await });
    // While it waits, this statement keeps everybody out of the template, including the peer.
    let creation = tokio::spawn(async move { admin.execute("CREATE DATABASE blog").await });

    // This statement changes no row, so it never waits for a sync.
    let refusal =
        wait_until("writes are refused", async || late.0.execute("DELETE FROM numbers WHERE false").await.err()).await;
    assert!(refusal.to_string().contains("read-only transaction"), "{refusal}");
    assert!(!commit.is_finished(), "the commit did not wait for a sync");

    cluster.kill(&[roles.last]).await;
    cluster.start(roles.sync);
    cluster.wait_until_writable(roles.primary).await;
    assert!(commit.await.unwrap());
    creation.await.unwrap().unwrap();
}

#[tokio::test]
async fn partitions_lose_no_promised_write() {
    scenarios::partitions::<Session>().await;
}

#[tokio::test]
async fn a_peer_that_has_lost_the_others_can_be_backed_up() {
    scenarios::dumps_of_the_last_peer::<Session>("shop", "shop").await;
}
