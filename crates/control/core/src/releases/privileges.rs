//! Finds what a job asks of its host beyond a container. Any of it can make the job root on the host. Pure.

use std::collections::BTreeSet;

use flynn_store::{Result, invalid};
use flynn_types::controller::{App, ProcessType, Release};
use flynn_types::host::{DEFAULT_CAPABILITIES, Mount};

/// A field of a process type, and a description of one thing that it asks for.
type Privilege = (&'static str, String);

/// The privileges that an app may use.
pub(crate) struct Granted<'a> {
    app: &'a App,
    /// Apps had these before they were restricted to system apps, and keep them.
    of_current_release: BTreeSet<Privilege>,
}

impl<'a> Granted<'a> {
    pub(crate) fn to(app: &'a App, current: Option<&Release>) -> Self {
        let processes = current.into_iter().flat_map(|release| release.processes.values());
        Self { app, of_current_release: processes.flat_map(privileges).collect() }
    }

    /// Fails if the process type asks for more. `prefix` precedes the name of the field in the error.
    pub(crate) fn check(&self, prefix: &str, process: &ProcessType) -> Result<()> {
        match privileges(process).find(|privilege| !self.of_current_release.contains(privilege)) {
            Some((field, what)) if !self.app.is_system() => Err(invalid(
                &format!("{prefix}{field}"),
                format!(
                    "asks for {what}, which only system apps may have. To give the app control of the cluster, type: \
                     flynn -a {} meta set flynn-system-app=true",
                    self.app.name
                ),
            )),
            _ => Ok(()),
        }
    }
}

fn privileges(process: &ProcessType) -> impl Iterator<Item = Privilege> {
    let mounts = process.mounts.iter().filter(|mount| mount.device != "tmpfs").map(|mount| ("mounts", describe(mount)));
    let capabilities = process.linux_capabilities.iter().filter(|name| !DEFAULT_CAPABILITIES.contains(&name.as_str()));
    let devices = process.allowed_devices.iter().filter(|device| device.allow).map(|device| {
        let (kind, major, minor) = (char::from_u32(device.kind).unwrap_or('?'), device.major, device.minor);
        ("allowed_devices", format!("the device {kind} {major}:{minor} ({})", device.permissions))
    });
    mounts
        .chain(capabilities.map(|name| ("linux_capabilities", name.clone())))
        .chain(devices)
        .chain(process.profiles.iter().map(|name| ("profiles", format!("the devices of {name}"))))
        .chain(process.writeable_cgroups.then(|| ("writeable_cgroups", "write access to its limits".to_owned())))
}

fn describe(mount: &Mount) -> String {
    let access = if mount.writeable { "write" } else { "read" };
    // The options of a file system can name further paths, and override `writeable`.
    let options = if mount.device.is_empty() { String::new() } else { format!(" as {} {}", mount.device, mount.data) };
    format!("{access} access to the host's {}{}", mount.target, options.trim_end())
}
