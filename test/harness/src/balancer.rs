//! HAProxy in front of a cluster, set up as the production guide says: TCP mode, health checks, no PROXY protocol.

use std::fmt::Write as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;

use crate::{Cluster, wait_until};

const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Listens at ports 80 and 443 of the hub, so the routers see every visitor at 10.99.0.1. Stops when dropped.
#[derive(Debug)]
pub struct Balancer(Child);

impl Cluster {
    /// Starts a load balancer for all hosts. Visitors are commands of [`Cluster::run_at_hub`] that connect to loopback.
    pub fn start_balancer(&self) -> anyhow::Result<Balancer> {
        let mut config = "global\n maxconn 100\n nbthread 1\n".to_owned();
        config +=
            "defaults\n mode tcp\n option redispatch\n timeout connect 5s\n timeout client 1m\n timeout server 1m\n";
        for port in [80, 443] {
            writeln!(
                config,
                "listen port-{port}\n bind :{port}\n option httpchk GET /.well-known/flynn-router/health"
            )?;
            for host in self.hosts() {
                writeln!(config, " server {} {}:{port} check port 80", host.id(), host.ip())?;
            }
        }
        let (config_file, log_file) = (self.dir().join("haproxy.cfg"), self.dir().join("haproxy.log"));
        std::fs::write(&config_file, config)?;

        // The signal ends it also if the test is killed.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "nsenter"]).arg(format!("--net={}", self.hub_id.proc("ns/net").display()));
        command.args(["haproxy", "-db", "-f"]).arg(config_file);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(std::fs::File::create(&log_file)?);
        let balancer = Balancer(command.spawn().context("run haproxy")?);

        let listens = || self.run_at_hub("ss -Hltn sport = 443 | grep -q .");
        wait_until(START_TIMEOUT, "HAProxy listens", listens)
            .with_context(|| std::fs::read_to_string(log_file).unwrap_or_default())?;
        Ok(balancer)
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may have exited
        let _ = self.0.wait();
    }
}
