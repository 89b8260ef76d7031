//! Lets the hosts of all tests share the large layers of the platform's images.
//!
//! Left alone, each host would copy these layers, hash them, and decompress them into a page cache of its own. Instead, it boots
//! with them stored and mounted, as if an earlier daemon had pulled them.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use flynn_types::host::Mountspec;
use serde_json::json;

/// Adds a layer, which is a file of this machine, to the daemon's store in `dir`. Call this in the host's mount namespace.
///
/// The caller must keep the returned folder open, because a daemon unmounts at its start all layers that are not busy.
pub(crate) fn add(dir: &Path, layer: &Mountspec) -> anyhow::Result<File> {
    let file = layer.url.strip_prefix("file://").with_context(|| format!("{} is not a local file", layer.url))?;
    let mount_point = dir.join("mnt").join(&layer.id);
    std::fs::create_dir_all(&mount_point)?;

    // A power cut may have damaged the files of an earlier boot, so both are replaced.
    let link = dir.join(format!("{}.squashfs", layer.id));
    let _ = std::fs::remove_file(&link);
    std::os::unix::fs::symlink(file, &link)?;
    let metadata = json!({"format": 1, "size_bytes": layer.size, "hashes": layer.hashes, "meta": layer.meta});
    std::fs::write(link.with_extension("json"), metadata.to_string())?;

    // mount(8) reuses the loop device that the file already has, and with it the cached pages. That can fail while the
    // device's last user releases it. The daemon then mounts the layer itself.
    let mut mount = Command::new("mount");
    mount.args(["-t", "squashfs", "-o", "loop,ro,nodev", file]).arg(&mount_point);
    mount.status().context("run mount")?;
    Ok(File::open(mount_point)?)
}
