//! Runs peers with the real server, in a network of their own.

mod slow;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use bson::{Document, doc};
use flynn_mongodb::{Connection, PORT, Settings};
use flynn_test_appliance::{ADMIN_PASSWORD, APP_PASSWORD, Engine, enter_peer, wait_until};

type Cluster = flynn_test_appliance::Cluster<App>;

/// A connection of the user `ann` to her database `shop`.
struct App(Connection);

#[async_trait::async_trait]
impl Engine for App {
    const IMAGE: &str = "mongodb-server";
    const PORT: u16 = PORT;
    const HAS_NETWORK: bool = true;

    async fn prepare(cluster: &Cluster) {
        cluster.tenants("PUT", "ann/shop", "").await.unwrap();
    }

    async fn connect(ip: IpAddr) -> Option<Self> {
        Connection::open((ip, PORT).into(), "shop", "ann", APP_PASSWORD).await.ok().map(Self)
    }

    /// A durable write is one with the server's default.
    async fn write(&mut self, number: u64, durable: bool) -> bool {
        let mut command = doc! { "insert": "numbers", "documents": [{ "_id": number.cast_signed() }] };
        if !durable {
            command.insert("writeConcern", doc! { "w": 1 });
        }
        self.run(command).await.is_ok()
    }

    async fn read(&mut self) -> Option<BTreeSet<u64>> {
        let query = doc! { "find": "numbers", "$readPreference": { "mode": "nearest" } };
        let documents = self.0.query("shop", query).await.ok()?;
        Some(documents.iter().map(|document| document.get_i64("_id").unwrap().cast_unsigned()).collect())
    }
}

impl App {
    async fn of(cluster: &Cluster, peer: u8) -> Self {
        wait_until("the app logs in", async || Self::connect(cluster.ip(peer)).await).await
    }

    async fn run(&mut self, command: Document) -> Result<Document, String> {
        self.0.run("shop", command).await.map_err(|err| err.to_string())
    }

    async fn insert_megabyte(&mut self) -> Result<Document, String> {
        self.run(doc! { "insert": "large", "documents": [{ "text": "x".repeat(1 << 20) }] }).await
    }
}

async fn admin(cluster: &Cluster, peer: u8) -> Connection {
    Connection::open((cluster.ip(peer), PORT).into(), "admin", "flynn", ADMIN_PASSWORD).await.unwrap()
}

/// The entry point of the peers that the other tests start.
#[tokio::test]
async fn peer() {
    let Some(mut job) = enter_peer().await else { return };
    job.membership.linger = Duration::from_secs(600);
    let settings = Settings::from_vars("/data".into(), Ipv4Addr::UNSPECIFIED.into(), &|name| std::env::var(name).ok());
    flynn_mongodb::run(settings.unwrap(), job.membership, job.listener, job.shutdown).await.unwrap();
}
