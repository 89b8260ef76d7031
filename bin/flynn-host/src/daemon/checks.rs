//! Runs the checks of the machine with the daemon's options.

use anyhow::Context as _;
use flynn_check::{Finding, HostOptions, Machine};
use tracing::warn;

use super::external_ip;
use super::options::Options;
use super::settings::DISCOVERD_PORT;

const ROUTER_PORTS: [u16; 2] = [80, 443];
const OVERLAY_PORT: u16 = 5002;
const OVERLAY_DEVICE: &str = "flannel.1";

/// With `check_ports`, a host whose daemon has never run must have the cluster's ports free.
pub(crate) fn check_machine(options: &Options, check_ports: bool) -> anyhow::Result<Vec<Finding>> {
    let ports = ROUTER_PORTS.into_iter().chain([DISCOVERD_PORT, options.http_port, OVERLAY_PORT]);
    let host = HostOptions {
        external_ip: options.external_ip.or_else(|| external_ip::detect().ok()),
        id: options.id.clone(),
        network: options.network.parse().with_context(|| format!("invalid --network {:?}", options.network))?,
        bridge: options.bridge_name.clone(),
        overlay_device: OVERLAY_DEVICE.to_owned(),
        pool: options.zpool_name.clone(),
        state_dir: options.state_dir(),
        ports: ports.filter(|_| check_ports && !options.state.exists()).collect(),
    };
    Ok(flynn_check::findings(&Machine::inspect(&host), &host))
}

/// Logs the findings in the background. None stops the daemon: a host must come back after a reboot.
pub(super) fn log_findings(options: Options) {
    std::thread::spawn(move || {
        for Finding { problem, remedy, .. } in check_machine(&options, false).unwrap_or_default() {
            warn!(problem, remedy, "this server needs attention");
        }
    });
}
