//! Runs the peers of a database engine against a real discoverd, each as a process in the engine's image, and holds the
//! fault [`scenarios`] that every engine must pass. Needs root.
//!
//! A peer is the test program itself, started again for its test `peer`, which calls [`enter_peer`].

#![forbid(unsafe_code)]

mod cluster;
mod container;
mod network;
pub mod scenarios;
mod writer;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

pub use cluster::{Cluster, Roles};
pub use container::{PeerJob, enter_peer};
pub use writer::Writers;

pub const ADMIN_PASSWORD: &str = "ad000000000000000000000000000000";
pub const APP_PASSWORD: &str = "aa000000000000000000000000000000";
pub const SERVICE: &str = "db";

/// An app's connection to an engine.
#[async_trait::async_trait]
pub trait Engine: Sized + Send + Sync + 'static {
    const IMAGE: &str;
    const PORT: u16;
    /// Whether each peer gets a network namespace and resolves discoverd's names. Partitions need this.
    const HAS_NETWORK: bool = false;
    /// Whether a client with default settings makes durable writes.
    const IS_DURABLE_BY_DEFAULT: bool = true;

    /// Creates whatever [`Self::write`] needs.
    async fn prepare(_cluster: &Cluster<Self>) {}

    async fn connect(ip: IpAddr) -> Option<Self>;

    /// Stores a number, and returns whether that was acknowledged. A `durable` write must survive failures too.
    async fn write(&mut self, number: u64, durable: bool) -> bool;

    async fn read(&mut self) -> Option<BTreeSet<u64>>;
}

/// A connection to an engine whose transactions span several statements.
#[async_trait::async_trait]
pub trait SqlEngine: Engine {
    /// A peer logs this text when it takes a full copy.
    const COPY_MESSAGE: &str;

    /// Runs a statement, and returns whether it succeeded.
    async fn execute(&mut self, statement: &'static str) -> bool;
}

/// Waits until `check` returns something.
pub async fn wait_until<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let waiting = async {
        loop {
            if let Some(value) = check().await {
                return value;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let result = tokio::time::timeout(flynn_test_support::timeout::seconds(90), waiting).await;
    result.unwrap_or_else(|_| panic!("timed out waiting until {what}"))
}
