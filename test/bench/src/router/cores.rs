//! Pins the proxies to their own cores, and the load generator and the backend to the remaining cores.

use anyhow::Context as _;
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// Until this is dropped, the thread and the programs that it starts stay away from the proxies' cores.
pub(super) struct Cores {
    all: CpuSet,
    of_proxies: CpuSet,
}

impl Cores {
    /// If the workers would leave no core, all programs share all cores.
    pub(super) fn divide(workers: usize) -> anyhow::Result<Self> {
        let all = sched_getaffinity(None)?;
        if all.count() as usize <= workers {
            return Ok(Self { all, of_proxies: all });
        }

        let (mut of_proxies, mut others) = (CpuSet::new(), all);
        for core in (0..CpuSet::MAX_CPU).filter(|core| all.is_set(*core)).take(workers) {
            of_proxies.set(core);
            others.unset(core);
        }
        sched_setaffinity(None, &others)?;
        Ok(Self { all, of_proxies })
    }

    pub(super) fn pin_proxy(&self, process: u32) -> anyhow::Result<()> {
        for thread in std::fs::read_dir(format!("/proc/{process}/task"))? {
            let id = thread?.file_name().to_string_lossy().parse()?;
            sched_setaffinity(Pid::from_raw(id), &self.of_proxies).context("pin a proxy")?;
        }
        Ok(())
    }
}

impl Drop for Cores {
    fn drop(&mut self) {
        let _ = sched_setaffinity(None, &self.all); // it had these cores before
    }
}
