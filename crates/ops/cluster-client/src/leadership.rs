//! One daemon at a time changes the cluster's hosts: the one that leads the cluster monitors.

use flynn_discoverd_client::{Client, Watch};

/// Has no leader until the cluster is bootstrapped.
const MONITORS: &str = "cluster-monitor";

pub struct Leadership {
    monitors: Watch,
    own_host: String,
}

impl Leadership {
    pub fn new(discoverd: &Client, own_host: String) -> Self {
        Self { monitors: discoverd.watch(MONITORS), own_host }
    }

    pub async fn wait_until_leading(&mut self) {
        while !self.is_leading() {
            self.monitors.next().await;
        }
    }

    pub async fn wait_until_deposed(&mut self) {
        while self.is_leading() {
            self.monitors.next().await;
        }
    }

    fn is_leading(&self) -> bool {
        self.monitors.view().leader.as_ref().is_some_and(|leader| leader.meta.get("id") == Some(&self.own_host))
    }
}
