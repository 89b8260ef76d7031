//! Fills in `packaging/install-flynn` for a release.

use flynn_release::Version;
use flynn_release::manifest::{DEFAULT_CHANNEL, program_target};

use crate::repository::Repository;

pub(crate) const NAME: &str = "install-flynn";
const TEMPLATE: &str = include_str!("../../../packaging/install-flynn");
const UNIT: &str = include_str!("../../../packaging/flynn-host.service");
const KERNEL_SETTINGS: &str = include_str!("../../../packaging/sysctl.conf");
const APPARMOR_PROFILE: &str = include_str!("../../../packaging/apparmor");

pub(crate) fn target(version: Version) -> String {
    program_target(NAME, version)
}

pub(crate) fn render(repository: &Repository, version: Version, url: Option<&str>) -> anyhow::Result<String> {
    let daemon = repository.target(&program_target("flynn-host", version))?;
    let values = [
        ("own_version", &*version.to_string()),
        ("own_url", url.unwrap_or_default()),
        ("daemon_sha256", &daemon.sha256),
        ("unit", UNIT),
        ("kernel_settings", KERNEL_SETTINGS),
        ("apparmor_profile", APPARMOR_PROFILE),
    ];
    let mut assignments = String::new();
    for (name, value) in values {
        assignments += &format!("{name}={}\n", shlex::try_quote(value)?);
    }
    Ok(TEMPLATE.replacen("# @RELEASE@\n", &assignments, 1))
}

/// Puts the stable release's installer at the top of the repository, for `curl`. A repository without a stable release
/// gets the nightly one's.
pub(crate) fn publish(repository: &Repository, channel: &str, version: Version) -> anyhow::Result<()> {
    let path = repository.dir.join(NAME);
    if channel != DEFAULT_CHANNEL && path.exists() {
        return Ok(());
    }
    crate::copy(&repository.dir.join(repository.target(&target(version))?.path()), &path, 0o755)
}
