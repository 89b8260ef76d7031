//! Sets the CPU weight of a cluster's cgroup.
//!
//! The kernel divides the processor evenly among sessions and top-level cgroups. Each daemon and each test's database server has
//! a session, but all jobs of a cluster are in one cgroup. Without a higher weight, dozens of jobs would count as one of those.

use anyhow::Context as _;

use crate::{Cluster, leaks};

/// The file and the kernel's default weight, for cgroup v1 and v2.
const DEFAULT_WEIGHTS: [(&str, usize); 2] = [("cpu.shares", 1024), ("cpu.weight", 100)];

impl Cluster {
    /// Lets the jobs of each host weigh as much as its daemon. A daemon must have created the cluster's cgroup.
    pub(crate) fn weigh_jobs_by_hosts(&self) -> anyhow::Result<()> {
        // Benchmarks, which are optimised, must not favour the cluster over its peers and its load.
        if !cfg!(debug_assertions) {
            return Ok(());
        }

        let hosts = self.hosts().count();
        let cgroup = self.record().cgroup();

        for hierarchy in leaks::hierarchies() {
            for (file, default_weight) in DEFAULT_WEIGHTS {
                let path = hierarchy.join(&cgroup).join(file);
                if path.exists() {
                    let weight = default_weight * hosts;
                    std::fs::write(&path, weight.to_string()).with_context(|| format!("write {}", path.display()))?;
                }
            }
        }
        Ok(())
    }
}
