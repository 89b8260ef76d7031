//! Runs peers with the real server.

mod failover;
mod tenant;

use std::collections::BTreeSet;
use std::net::IpAddr;

use flynn_test_appliance::{APP_PASSWORD, Engine, enter_peer};
use flynn_valkey::{Connection, PORT, Settings};

type Cluster = flynn_test_appliance::Cluster<App>;

struct App(Connection);

#[async_trait::async_trait]
impl Engine for App {
    const IMAGE: &str = "valkey-server";
    const PORT: u16 = PORT;
    const HAS_NETWORK: bool = true;
    const IS_DURABLE_BY_DEFAULT: bool = false;

    async fn connect(ip: IpAddr) -> Option<Self> {
        Connection::open((ip, PORT).into(), "default", APP_PASSWORD).await.ok().map(Self)
    }

    async fn write(&mut self, number: u64, durable: bool) -> bool {
        self.call(&format!("SADD numbers {number}")).await.is_ok()
            && (!durable || self.call("WAITAOF 1 1 3000").await.as_deref() == Ok("1\n1"))
    }

    async fn read(&mut self) -> Option<BTreeSet<u64>> {
        self.call("SMEMBERS numbers").await.ok()?.lines().map(|line| line.parse().ok()).collect()
    }
}

impl App {
    async fn of(cluster: &Cluster, peer: u8) -> Self {
        Self::connect(cluster.ip(peer)).await.unwrap()
    }

    async fn call(&mut self, command: &str) -> Result<String, String> {
        self.0.call(&command.split(' ').collect::<Vec<_>>()).await.map_err(|err| err.to_string())
    }
}

/// The entry point of the peers that the other tests start.
#[tokio::test]
async fn peer() {
    let Some(job) = enter_peer().await else { return };
    let settings = Settings::from_vars("/data".into(), job.ip, &|name| std::env::var(name).ok()).unwrap();
    flynn_valkey::run(settings, job.membership, job.listener, job.shutdown).await.unwrap();
}
