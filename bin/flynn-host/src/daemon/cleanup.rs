//! `daemon --clean-up`: removes what daemons and jobs left on this machine, but no data.

use anyhow::Context as _;
use flynn_container::Runtime;
use flynn_network::Network;
use flynn_types::id::JobId;

use super::settings::Settings;

/// Kills all containers and removes network, cgroups and mounts. Volumes, layers, state and logs stay.
pub(super) async fn clean_up(settings: &Settings) -> anyhow::Result<()> {
    let runtime = Runtime::new(settings.options.runtime_config())?;
    let containers = settings.run_root.join("container");
    let mut run_dirs: Vec<_> = std::fs::read_dir(&containers)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_name().to_str().is_some_and(|name| name.parse::<JobId>().is_ok()))
        .map(|entry| entry.path())
        .collect();
    run_dirs.extend(runtime.leftovers().iter().map(|id| containers.join(id)));
    for run_dir in run_dirs {
        runtime.destroy(&run_dir).await;
    }
    Network::clean_up(&settings.network_config()).await.context("remove the network")?;
    super::mounts::unmount_below(&[&settings.run_root, &settings.options.volpath])?;
    runtime.remove_partitions().context("remove the cgroups")
}
