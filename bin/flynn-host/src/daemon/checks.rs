//! Runs the checks of the machine with the daemon's options.

use flynn_check::{Finding, HostOptions, Machine, Trial};
use flynn_network::{OVERLAY_DEVICE, OVERLAY_PORT};
use flynn_volume::VolumeConfig;
use tracing::warn;

use super::identity::Identity;
use super::options::DISCOVERD_PORT;
use super::options::{self, Options};
use super::{container_network, external_ip};

const ROUTER_PORTS: [u16; 2] = [80, 443];

/// With `is_command`, it also tries the peers, and a host whose daemon has never run must have the cluster's ports free.
pub(crate) fn check_machine(options: &Options, is_command: bool) -> anyhow::Result<Vec<Finding>> {
    let ports = ROUTER_PORTS.into_iter().chain([DISCOVERD_PORT, options.http_port, OVERLAY_PORT]);
    let peers = options::peer_ips(&options.peer_ips)?.into_iter();
    let identity = Identity::load(options)?;
    let host = HostOptions {
        external_ip: external_ip::choose(options, identity.as_ref().map(Identity::address)).ok(),
        network: container_network::choose(options)?.to_string().parse()?,
        bridge: options.bridge_name.clone(),
        overlay_device: OVERLAY_DEVICE.to_owned(),
        pool: options.zpool_name.clone(),
        uses_zfs: options.uses_zfs()?,
        is_opening_pool: !is_command,
        is_encrypted: !options.no_encryption,
        state_dir: options.state_dir(),
        has_run: options.has_run(),
        has_copied_state: identity.as_ref().is_some_and(Identity::is_of_another_machine),
        silent_peers: peers.filter(|peer| is_command && !external_ip::responds(*peer)).collect(),
        ports: ports.filter(|_| is_command && !options.has_run()).collect(),
    };
    Ok(flynn_check::findings(&Machine::inspect(&host), &host))
}

/// Runs a test job with the daemon's storage and container settings. Returns a finding unless the job ran.
pub(crate) async fn try_a_job(options: &Options) -> anyhow::Result<Option<Finding>> {
    let volumes = VolumeConfig {
        provider: options.provider()?,
        zfs_pool: options.zpool_name.clone(),
        ..VolumeConfig::new(&options.volpath, "check".parse()?)
    };
    let trial = Trial { volumes, runtime: options.runtime_config(), uses_user_namespace: !options.no_user_namespaces };
    Ok(trial.run().await)
}

/// Logs the findings in the background. None stops the daemon: a host must come back after a reboot.
pub(super) fn log_findings(options: Options) {
    std::thread::spawn(move || {
        for Finding { problem, remedy, .. } in check_machine(&options, false).unwrap_or_default() {
            warn!(problem, remedy, "this server needs attention");
        }
    });
}
