//! Runs peers with the real server.

mod dumps;
mod failover;
mod log_archive;
mod mysql_apps;
mod restores;
mod tenants;

use std::collections::BTreeSet;
use std::net::IpAddr;

use flynn_mariadb::{PORT, Settings};
use flynn_test_appliance::{APP_PASSWORD, Engine, SqlEngine, enter_peer};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Executor as _, Row as _};
use sqlx_mysql::{MySqlConnectOptions, MySqlConnection, MySqlSslMode};

/// The name of both the user and the database of the tenant that every cluster has.
const APP: &str = "a1111111111111111111111111111111";

type Cluster = flynn_test_appliance::Cluster<Session>;

struct Session(MySqlConnection);

#[async_trait::async_trait]
impl Engine for Session {
    const IMAGE: &str = "mariadb-server";
    const PORT: u16 = PORT;
    const HAS_NETWORK: bool = true;

    async fn prepare(cluster: &Cluster) {
        cluster.tenants("PUT", &format!("{APP}/{APP}"), "").await.unwrap();
        mysql(cluster, APP, "-e 'CREATE TABLE numbers (n BIGINT PRIMARY KEY)'").await.unwrap();
    }

    async fn connect(ip: IpAddr) -> Option<Self> {
        Self::of(ip, APP).await.ok()
    }

    async fn write(&mut self, number: u64, _: bool) -> bool {
        self.query(&format!("INSERT INTO numbers VALUES ({number})")).await.is_ok()
    }

    async fn read(&mut self) -> Option<BTreeSet<u64>> {
        self.query("SELECT n FROM numbers").await.ok()?.lines().map(|line| line.parse().ok()).collect()
    }
}

#[async_trait::async_trait]
impl SqlEngine for Session {
    const COPY_MESSAGE: &str = "starting from a copy";

    async fn execute(&mut self, statement: &'static str) -> bool {
        self.query(statement).await.is_ok()
    }
}

impl Session {
    async fn open(options: MySqlConnectOptions) -> Result<Self, String> {
        options.ssl_mode(MySqlSslMode::Disabled).connect().await.map(Self).map_err(|err| err.to_string())
    }

    async fn of(ip: IpAddr, tenant: &str) -> Result<Self, String> {
        Self::open(
            MySqlConnectOptions::new().host(&ip.to_string()).username(tenant).password(APP_PASSWORD).database(tenant),
        )
        .await
    }

    async fn root(cluster: &Cluster, peer: u8) -> Self {
        Self::open(MySqlConnectOptions::new().socket(cluster.volume(peer).join("run/socket")).database(APP))
            .await
            .unwrap()
    }

    /// Returns the first column, with a line for each row.
    async fn query(&mut self, query: &str) -> Result<String, String> {
        let rows = self.0.fetch_all(AssertSqlSafe(query.to_owned())).await.map_err(|err| err.to_string())?;
        Ok(rows.iter().map(|row| row.get_unchecked::<String, _>(0)).collect::<Vec<_>>().join("\n"))
    }
}

/// Runs the client as `flynn mysql` does.
async fn mysql(cluster: &Cluster, tenant: &str, rest: &str) -> Result<String, String> {
    cluster
        .shell(&format!("MYSQL_HOST=leader.db.discoverd MYSQL_PWD={APP_PASSWORD} mysql -u {tenant} -D {tenant} {rest}"))
        .await
}

/// Runs SQL that may hold several statements, and returns the rows.
async fn run_sql(cluster: &Cluster, tenant: &str, sql: &str) -> String {
    mysql(cluster, tenant, &format!("-N <<'END'\n{sql}\nEND")).await.unwrap()
}

/// Returns the command line with which `flynn mysql` runs a script of the image.
fn tool(script: &str, tenant: &str) -> String {
    format!("TMPDIR=/data MYSQL_PWD={APP_PASSWORD} {script} -h leader.db.discoverd -u {tenant} {tenant}")
}

/// The entry point of the peers that the other tests start.
#[tokio::test]
async fn peer() {
    let Some(job) = enter_peer().await else { return };
    let settings = Settings::from_vars("/data".into(), job.ip, &|name| std::env::var(name).ok()).unwrap();
    flynn_mariadb::run(settings, job.membership, job.listener, job.shutdown).await.unwrap();
}
