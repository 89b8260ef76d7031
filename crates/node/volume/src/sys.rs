//! System calls without a safe wrapper: loop devices, id-mapped mounts and ext4 shutdown.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{CWD, FileType, FsWord, Mode, makedev};

// <linux/loop.h>
const LOOP_CTL_GET_FREE: u16 = 0x4C82;
const LOOP_CONFIGURE: u16 = 0x4C0A;
const LO_FLAGS_READ_ONLY: u32 = 1;
const LO_FLAGS_AUTOCLEAR: u32 = 4;
const LO_FLAGS_DIRECT_IO: u32 = 16;
const LOOP_MAJOR: u32 = 7;

/// Left to itself, the kernel takes the sector size of the disk, which may exceed the blocks of a layer or of a small scratch
/// image. With a fixed size, the kernel gives up direct I/O on such a disk instead.
const LOOP_BLOCK_SIZE: u32 = 512;

/// ext4, XFS and Btrfs, for which the kernel knows whether direct I/O fits. ZFS accepts the flag since version 2.3, and then
/// refuses all requests that are smaller than a page.
const DIRECT_IO_FILE_SYSTEMS: [FsWord; 3] = [0xEF53, 0x5846_5342, 0x9123_683E];

/// How long to retry while other processes take the free devices first.
const LOOP_DEVICE_TIMEOUT: Duration = Duration::from_secs(10);

/// `struct loop_info64`
#[repr(C)]
struct LoopInfo {
    device: u64,
    inode: u64,
    rdevice: u64,
    offset: u64,
    size_limit: u64,
    number: u32,
    encrypt_type: u32,
    encrypt_key_size: u32,
    flags: u32,
    file_name: [u8; 64],
    crypt_name: [u8; 64],
    encrypt_key: [u8; 32],
    init: [u64; 2],
}

/// `struct loop_config`
#[repr(C)]
struct LoopConfig {
    fd: u32,
    block_size: u32,
    info: LoopInfo,
    reserved: [u64; 8],
}

const _: () = assert!(size_of::<LoopInfo>() == 232 && size_of::<LoopConfig>() == 304);

nix::ioctl_none_bad!(loop_ctl_get_free, LOOP_CTL_GET_FREE);
nix::ioctl_write_ptr_bad!(loop_configure, LOOP_CONFIGURE, LoopConfig);
// EXT4_IOC_SHUTDOWN, <linux/ext4.h> (fs/ext4/ext4.h in older kernels): _IOR('X', 125, __u32)
nix::ioctl_read!(ext4_ioc_shutdown, b'X', 125, u32);
// FITRIM, <linux/fs.h>, with the start, the length and the shortest extent of `struct fstrim_range`.
nix::ioctl_readwrite!(fitrim, b'X', 121, [u64; 3]);
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;

/// A loop device that is freed once this handle is dropped and it is no longer mounted.
#[derive(Debug)]
pub(crate) struct LoopDevice {
    pub(crate) path: PathBuf,
    _device: File,
}

impl LoopDevice {
    /// Attaches `file` to a free loop device. Uses direct I/O where possible, to avoid caching pages twice.
    pub(crate) fn attach(file: &File, read_only: bool) -> io::Result<Self> {
        let control = OpenOptions::new().read(true).write(true).open("/dev/loop-control")?;
        let mut flags = LO_FLAGS_AUTOCLEAR;
        if read_only {
            flags |= LO_FLAGS_READ_ONLY;
        }
        if DIRECT_IO_FILE_SYSTEMS.contains(&rustix::fs::fstatfs(file)?.f_type) {
            flags |= LO_FLAGS_DIRECT_IO;
        }

        let config = LoopConfig {
            fd: u32::try_from(file.as_raw_fd()).map_err(io::Error::other)?,
            block_size: LOOP_BLOCK_SIZE,
            info: LoopInfo {
                device: 0,
                inode: 0,
                rdevice: 0,
                offset: 0,
                size_limit: 0,
                number: 0,
                encrypt_type: 0,
                encrypt_key_size: 0,
                flags,
                file_name: [0; 64],
                crypt_name: [0; 64],
                encrypt_key: [0; 32],
                init: [0; 2],
            },
            reserved: [0; 8],
        };
        let start = Instant::now();
        loop {
            // SAFETY: the request takes no argument; the descriptor is open.
            let number = unsafe { loop_ctl_get_free(control.as_raw_fd()) }?;
            let number = u32::try_from(number).map_err(io::Error::other)?;
            let path = PathBuf::from(format!("/dev/loop{number}"));
            let result = open_device(&path, number, read_only).and_then(|device| {
                // SAFETY: `config` is a valid `struct loop_config` for the whole call, which only reads it, and both
                // descriptors are open.
                unsafe { loop_configure(device.as_raw_fd(), &config) }?;
                Ok(device)
            });
            match result {
                Ok(device) => return Ok(Self { path, _device: device }),
                Err(err) if is_device_busy(&err) && start.elapsed() < LOOP_DEVICE_TIMEOUT => {
                    std::thread::sleep(Duration::from_micros(200));
                }
                Err(err) => return Err(err),
            }
        }
    }
}

fn is_device_busy(err: &io::Error) -> bool {
    [libc_errno::EBUSY, libc_errno::ENXIO, libc_errno::EAGAIN].iter().any(|e| err.raw_os_error() == Some(*e))
}

mod libc_errno {
    use rustix::io::Errno;
    pub(super) const EBUSY: i32 = Errno::BUSY.raw_os_error();
    pub(super) const ENXIO: i32 = Errno::NXIO.raw_os_error();
    pub(super) const EAGAIN: i32 = Errno::AGAIN.raw_os_error();
}

fn open_device(path: &Path, number: u32, read_only: bool) -> io::Result<File> {
    let open = || OpenOptions::new().read(true).write(!read_only).open(path);
    match open() {
        // If `/dev` is not a devtmpfs, new devices get no node automatically.
        Err(err) if err.kind() == io::ErrorKind::NotFound => {
            let mode = Mode::from_raw_mode(0o600);
            match rustix::fs::mknodat(CWD, path, FileType::BlockDevice, mode, makedev(LOOP_MAJOR, number)) {
                Ok(()) | Err(rustix::io::Errno::EXIST) => open(),
                Err(err) => Err(err.into()),
            }
        }
        result => result,
    }
}

/// Shuts down the ext4 that contains `dir` and discards unwritten data, so that unmounting it writes nothing.
pub(crate) fn shut_down_ext4(dir: BorrowedFd<'_>) -> io::Result<()> {
    let mut flags = EXT4_GOING_FLAGS_NOLOGFLUSH;
    // SAFETY: the request reads one `__u32` at the pointer, which is valid for the call; the descriptor is open.
    unsafe { ext4_ioc_shutdown(dir.as_fd().as_raw_fd(), &mut flags) }?;
    Ok(())
}

/// Discards the free blocks of a file system, as fstrim(8) does.
pub(crate) fn trim(dir: BorrowedFd<'_>) -> io::Result<()> {
    let mut range = [0, u64::MAX, 1 << 20];
    // SAFETY: the request reads and writes three `__u64` at the pointer, which is valid for the call.
    unsafe { fitrim(dir.as_raw_fd(), &mut range) }?;
    Ok(())
}

/// Makes a detached mount show its files' owners as a user namespace maps them. See mount_setattr(2).
pub(crate) fn map_ids(mount: BorrowedFd<'_>, user_namespace: BorrowedFd<'_>) -> io::Result<()> {
    use nix::libc;
    let attributes = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_IDMAP,
        attr_clr: 0,
        propagation: libc::MS_PRIVATE,
        userns_fd: u64::try_from(user_namespace.as_raw_fd()).map_err(io::Error::other)?,
    };
    let (flags, size) = (libc::AT_EMPTY_PATH | libc::AT_RECURSIVE, size_of::<libc::mount_attr>());
    // SAFETY: the kernel only reads the empty path and `size` bytes of the attributes, which outlive the call.
    let result = unsafe {
        libc::syscall(libc::SYS_mount_setattr, mount.as_raw_fd(), c"".as_ptr(), flags, &raw const attributes, size)
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
