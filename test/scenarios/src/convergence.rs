//! Checks whether a cluster has converged to its desired state.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use flynn_harness::{Host, wait_until};
use flynn_types::controller::{ExpandedFormation, Job, JobState};
use flynn_types::discoverd::Instance;
use flynn_types::sirenia::ClusterState;
use http::Method;
use serde_json::Value;

use crate::{Node, Platform, block_on};

impl Platform {
    /// Waits until every running host has a healthy database peer, and every app has exactly its desired jobs. A peer
    /// whose host is down stays pending, because its data is there.
    pub fn wait_until_converged(&self, limit: Duration) -> anyhow::Result<()> {
        wait_until(limit, "the cluster is whole", || {
            self.check_instance("postgres")?;
            let wrong = self.job_count_mismatches().map_err(|err| format!("{err:#}"))?;
            if wrong.is_empty() { Ok(()) } else { Err(wrong.join("; ")) }
        })?;
        self.wait_until_healthy(limit)
    }

    /// The state that the database's peers have agreed on, as some host that is up knows it.
    pub fn database(&self) -> Result<ClusterState, String> {
        self.instance("postgres")
    }

    /// Like [`Self::database`], for any instance.
    pub fn instance(&self, name: &str) -> Result<ClusterState, String> {
        let host = self.cluster.hosts().find(Host::is_up).ok_or("no host is up")?;
        let meta = block_on(Node::of(host).discoverd().meta(name)).map_err(|err| err.to_string())?;
        let state = meta.as_ref().map(ClusterState::from_meta).transpose().map_err(|err| err.to_string())?;
        state.flatten().ok_or_else(|| "the database has no state".to_owned())
    }

    /// The host of a database peer, counted from 0.
    pub fn host_of(&self, peer: &Instance) -> usize {
        let job = peer.meta.get("FLYNN_JOB_ID").map_or("", String::as_str);
        let host = job.split_once('-').map_or("", |(host, _)| host);
        self.cluster.hosts().position(|candidate| candidate.id() == host).expect("peers are jobs of hosts")
    }

    /// The host of an instance's primary, counted from 0.
    pub fn host_of_primary(&self, instance: &str) -> anyhow::Result<usize> {
        let state = self.instance(instance).map_err(anyhow::Error::msg)?;
        Ok(self.host_of(&state.primary.context("there is no primary")?))
    }

    /// Checks that every running host has a healthy peer.
    pub fn check_instance(&self, name: &str) -> Result<(), String> {
        let state = self.instance(name)?;
        let peers: Vec<&Instance> = state.primary.iter().chain(&state.sync).chain(&state.asyncs).collect();
        let hosts: BTreeSet<usize> = peers.iter().map(|peer| self.host_of(peer)).collect();
        let up: BTreeSet<usize> = (0..self.cluster.len()).filter(|host| self.cluster.host(*host).is_up()).collect();
        if hosts != up {
            return Err(format!("the database has peers on hosts {hosts:?}, up are {up:?}"));
        }
        for peer in peers {
            let host = self.cluster.host(self.host_of(peer));
            let (ip, port) = peer.host_port().unwrap_or_default();
            let url = format!("http://{ip}:{}/.well-known/status", port + 1);
            let response = host.output(["curl", "-sS", "--max-time", "2", &url]).map_err(|err| format!("{err:#}"))?;
            if !response.contains(r#""status":"healthy""#) {
                return Err(format!("the database's peer on {}: {response}", host.id()));
            }
        }
        Ok(())
    }

    /// Describes the process types whose job counts differ from the desired ones.
    fn job_count_mismatches(&self) -> anyhow::Result<Vec<String>> {
        let formations = self.call(Method::GET, "/formations?active=true", Value::Null)?;
        let formations: Vec<ExpandedFormation> = serde_json::from_value(formations)?;
        let jobs: Vec<Job> = serde_json::from_value(self.call(Method::GET, "/active-jobs", Value::Null)?)?;
        let up = self.cluster.hosts().filter(Host::is_up).count();
        let hosts = i64::try_from(up)?;
        let hosts_down = i64::try_from(self.cluster.len() - up)?;
        let mut wrong = Vec::new();
        for formation in &formations {
            let (Some(app), Some(release)) = (&formation.app, &formation.release) else { continue };
            for (kind, count) in &formation.processes {
                let process = release.processes.get(kind).cloned().unwrap_or_default();
                let has_persistent_volume = process.volumes.iter().any(|volume| !volume.delete_on_stop);
                let waiting = if has_persistent_volume && !process.omni { hosts_down } else { 0 };
                let desired = if process.omni { count * hosts } else { count - waiting };
                let of_kind = jobs.iter().filter(|job| job.release_id == release.id && job.kind == *kind);
                let (up, others): (Vec<&Job>, Vec<&Job>) = of_kind.partition(|job| job.state == Some(JobState::Up));
                let counts = (i64::try_from(up.len())?, i64::try_from(others.len())?);
                if counts != (desired, waiting) {
                    let states: Vec<_> = others.iter().map(|job| (job.state, &job.host_error)).collect();
                    wrong.push(format!("{} {kind}: {} up, not {desired}; others {states:?}", app.name, up.len()));
                }
            }
        }
        Ok(wrong)
    }
}
