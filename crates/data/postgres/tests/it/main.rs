//! Peers with real servers over a real discoverd, on loopback addresses of their own.

mod archive_slot;
mod catalog;
mod cluster;
mod copies;
mod dumps;
mod failover;
mod fence;
mod provider;
mod quotas;
mod rig;
mod singleton;
mod writer;

/// The entry point of the peers that the tests in `failover` start.
#[tokio::test]
async fn peer() {
    let Some(job) = flynn_test_appliance::enter_peer().await else { return };
    failover::run_peer(job).await;
}
