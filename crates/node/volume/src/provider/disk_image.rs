//! Limits the size of a volume without ZFS: its files lie in an ext4 file system inside a sparse file.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::mount;
use crate::sys::LoopDevice;

pub(super) struct DiskImage {
    file: PathBuf,
    pub(super) mount_point: PathBuf,
}

impl DiskImage {
    fn at(volume_dir: &Path) -> Self {
        Self { file: volume_dir.join("disk.ext4"), mount_point: volume_dir.join("disk") }
    }

    /// Returns the image of a volume that has a size.
    pub(super) fn find(volume_dir: &Path) -> Option<Self> {
        Some(Self::at(volume_dir)).filter(|image| image.file.exists())
    }

    /// Creates an image with one empty directory, so that the app does not see `lost+found`.
    pub(super) fn create(volume_dir: &Path, content: &str, size_bytes: u64) -> io::Result<()> {
        let image = Self::at(volume_dir);
        File::create_new(&image.file)?.set_len(size_bytes)?;

        let content = image.mount_point.join(content);
        fs::create_dir_all(&content)?;
        let options =
            ["-q", "-m0", "-b4096", "-i16384", "-Elazy_itable_init=1,lazy_journal_init=1", "-d"].map(OsStr::new);
        run("mkfs.ext4", options.into_iter().chain([image.mount_point.as_os_str(), image.file.as_os_str()]))?;
        // While the image is not mounted, no job must find an empty directory here.
        fs::remove_dir(content)
    }

    pub(super) fn mount(&self) -> io::Result<()> {
        if mount::below(&self.mount_point)?.contains_key(&self.mount_point) {
            return Ok(());
        }

        // A job may still have the file system in its own namespace. Mounting it through a second device would corrupt it.
        if let Some(device) = self.device()? {
            return mount::data_ext4(&device, &self.mount_point);
        }
        let device = LoopDevice::attach(&self.open()?, false)?;
        mount::data_ext4(&device.path, &self.mount_point)
    }

    /// Grows the file system while it is in use.
    pub(super) fn grow(&self, size_bytes: u64) -> io::Result<()> {
        if size_bytes < fs::metadata(&self.file)?.size() {
            return Err(io::Error::other("without ZFS, a volume cannot shrink"));
        }
        let device = self.device()?.ok_or_else(|| io::Error::other("it is not mounted"))?;

        let file = self.open()?;
        file.set_len(size_bytes)?;
        file.sync_all()?;
        run("losetup", [OsStr::new("--set-capacity"), device.as_os_str()])?;
        run("resize2fs", [device.as_os_str()]).map(drop)
    }

    fn open(&self) -> io::Result<File> {
        OpenOptions::new().read(true).write(true).open(&self.file)
    }

    fn device(&self) -> io::Result<Option<PathBuf>> {
        let options = ["--noheadings", "--output=NAME", "--associated"].map(OsStr::new);
        let devices = run("losetup", options.into_iter().chain([self.file.as_os_str()]))?;
        Ok(devices.lines().next().map(|name| name.trim().into()))
    }
}

fn run<'a>(program: &str, arguments: impl IntoIterator<Item = &'a OsStr>) -> io::Result<String> {
    let output =
        Command::new(program).args(arguments).output().map_err(|err| io::Error::other(format!("{program}: {err}")))?;
    if !output.status.success() {
        return Err(io::Error::other(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
