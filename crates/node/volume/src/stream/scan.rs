//! Lists a tree's entries and the data ranges of its files. A job that modifies its volume meanwhile cannot redirect
//! the scan outside it: every path is opened beneath the root, without following symbolic links.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat, fstat, major, minor, openat2, statat};
use rustix::io::Errno;

use super::codec::{Entry, Kind};
use crate::error::StreamError;

/// The part of a file's status that shows whether the file has changed. Times are nanoseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) device: u64,
    pub(super) inode: u64,
    pub(super) size_bytes: u64,
    pub(super) links: u128,
    pub(super) mtime: i128,
    /// Unlike `mtime`, a job cannot set it.
    pub(super) ctime: i128,
}

impl Stamp {
    pub(super) fn of(stat: &Stat) -> Self {
        Self {
            device: stat.st_dev,
            inode: stat.st_ino,
            size_bytes: u64::try_from(stat.st_size).unwrap_or(0),
            links: stat.st_nlink.into(),
            mtime: i128::from(stat.st_mtime) * 1_000_000_000 + i128::from(stat.st_mtime_nsec),
            ctime: i128::from(stat.st_ctime) * 1_000_000_000 + i128::from(stat.st_ctime_nsec),
        }
    }
}

/// Entries with their stamps, in the order of [`Tree::scan`].
pub(super) type Listing = Vec<(Entry, Stamp)>;

/// Entries of an earlier listing by path. They are reused if their stamps are still the same.
pub(super) type EntryCache<'a> = HashMap<&'a [u8], &'a (Entry, Stamp)>;

/// An opened tree.
pub(super) struct Tree {
    root: OwnedFd,
    path: PathBuf,
}

impl Tree {
    pub(super) fn open(path: &Path) -> Result<Self, StreamError> {
        let root = crate::mount::open_dir(path).map_err(StreamError::io("open", path))?;
        Ok(Self { root, path: path.to_owned() })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.root.as_fd()
    }

    /// Returns the full path, for error messages.
    pub(super) fn full_path(&self, path: &[u8]) -> PathBuf {
        if path.is_empty() { self.path.clone() } else { self.path.join(OsStr::from_bytes(path)) }
    }

    pub(super) fn open_at(&self, path: &[u8], flags: OFlags) -> rustix::io::Result<OwnedFd> {
        open_beneath(self.fd(), path, flags)
    }

    /// Returns all entries by name, each directory directly before its contents. In any other order, tar would not restore
    /// the times of directories. Skips files that are deleted meanwhile. A file with several names appears once as a file,
    /// then as hard links to it.
    pub(super) fn scan(&self) -> Result<Vec<Entry>, StreamError> {
        Ok(self.list(&EntryCache::new(), None)?.into_iter().map(|(entry, _)| entry).collect())
    }

    /// Like [`Self::scan`], with stamps. Fails at the deadline.
    pub(super) fn list(&self, cache: &EntryCache<'_>, deadline: Option<Instant>) -> Result<Listing, StreamError> {
        let mut entries = Listing::new();
        let mut pending = vec![Vec::new()];
        let mut names: BTreeMap<(u64, u64), Vec<u8>> = BTreeMap::new();
        while let Some(path) = pending.pop() {
            if deadline.is_some_and(|deadline| Instant::now() > deadline) {
                return Err(StreamError::Inexact("the files are too many to be listed during a pause".to_owned()));
            }
            let found = match cache.get(path.as_slice()) {
                Some(&cached) if self.stamp(&path) == Some(cached.1) => Some(cached.clone()),
                _ => self.entry(&path)?,
            };
            let Some((mut entry, stamp)) = found else { continue };

            if entry.kind == Kind::Dir {
                let mut children = self.children(&path)?;
                children.sort_unstable();
                pending.extend(children.into_iter().rev());
            } else if stamp.links > 1 {
                let first = names.entry((stamp.device, stamp.inode)).or_insert_with(|| path.clone());
                if *first != path {
                    entry.kind = Kind::HardLink { to: first.clone() };
                }
            }
            entry.path = path;
            entries.push((entry, stamp));
        }
        Ok(entries)
    }

    /// Adds up the blocks of all files, as `du` does.
    fn used_bytes(&self) -> Result<u64, StreamError> {
        let (mut bytes, mut pending, mut linked) = (0, vec![Vec::new()], BTreeSet::new());
        while let Some(path) = pending.pop() {
            let opened = self.open_at(&path, OFlags::PATH | OFlags::NOFOLLOW);
            let Ok(stat) = opened.and_then(fstat) else { continue }; // deleted meanwhile

            if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
                pending.extend(self.children(&path)?);
            } else if stat.st_nlink > 1 && !linked.insert(stat.st_ino) {
                continue;
            }
            bytes += u64::try_from(stat.st_blocks).unwrap_or(0) * 512;
        }
        Ok(bytes)
    }

    /// Returns a stamp with a single system call. The path may lead through a symbolic link, so the stamp is only good
    /// for a comparison with an earlier one.
    pub(super) fn stamp(&self, path: &[u8]) -> Option<Stamp> {
        let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH | AtFlags::NO_AUTOMOUNT;
        statat(self.fd(), OsStr::from_bytes(path), flags).ok().map(|stat| Stamp::of(&stat))
    }

    /// Opens a regular file for reading. Looks first, because the job may have put a pipe or a device in its place.
    pub(super) fn open_if_still_a_file(&self, path: &[u8]) -> io::Result<Option<File>> {
        let handle = match self.open_at(path, OFlags::PATH | OFlags::NOFOLLOW) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(None),
            handle => File::from(handle?),
        };
        if !handle.metadata()?.is_file() {
            return Ok(None);
        }
        File::open(format!("/proc/self/fd/{}", handle.as_raw_fd())).map(Some)
    }

    fn entry(&self, path: &[u8]) -> Result<Option<(Entry, Stamp)>, StreamError> {
        let read = || {
            let fd = self.open_at(path, OFlags::PATH | OFlags::NOFOLLOW)?;
            let stat = fstat(&fd)?;
            let kind = match FileType::from_raw_mode(stat.st_mode) {
                FileType::Directory => Kind::Dir,
                FileType::RegularFile => {
                    Kind::File { size_bytes: u64::try_from(stat.st_size).unwrap_or(0), patch: false }
                }
                FileType::Symlink => {
                    Kind::Symlink { target: rustix::fs::readlinkat(&fd, "", Vec::new())?.into_bytes() }
                }
                kind @ (FileType::CharacterDevice | FileType::BlockDevice) => Kind::Device {
                    character: kind == FileType::CharacterDevice,
                    major: major(stat.st_rdev),
                    minor: minor(stat.st_rdev),
                },
                FileType::Fifo => Kind::Fifo,
                FileType::Socket => Kind::Socket,
                FileType::Unknown => return Err(Errno::INVAL),
            };
            let entry = Entry {
                path: Vec::new(),
                kind,
                mode: stat.st_mode & 0o7777,
                uid: stat.st_uid,
                gid: stat.st_gid,
                secs: stat.st_mtime,
                nanos: u32::try_from(stat.st_mtime_nsec).unwrap_or(0),
                xattrs: xattrs(&fd)?,
            };
            Ok((entry, Stamp::of(&stat)))
        };
        match read() {
            Ok(found) => Ok(Some(found)),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) if !path.is_empty() => Ok(None),
            Err(err) => Err(StreamError::io("read", self.full_path(path))(err.into())),
        }
    }

    fn children(&self, path: &[u8]) -> Result<Vec<Vec<u8>>, StreamError> {
        let read = || {
            let mut children = Vec::new();
            let dir = match self.open_at(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW) {
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(children), // deleted meanwhile
                dir => dir?,
            };
            for entry in Dir::new(dir)? {
                let entry = entry?;
                let name = entry.file_name().to_bytes();
                if name != b"." && name != b".." {
                    children.push(if path.is_empty() { name.to_vec() } else { [path, b"/", name].concat() });
                }
            }
            Ok(children)
        };
        read().map_err(|err: Errno| StreamError::io("list", self.full_path(path))(err.into()))
    }
}

/// Returns the room that a tree takes on its disk.
pub(crate) fn used_bytes(root: &Path) -> Result<u64, StreamError> {
    Tree::open(root)?.used_bytes()
}

/// Opens `path` beneath `root`; the empty path is `root`.
pub(super) fn open_beneath(root: BorrowedFd<'_>, path: &[u8], flags: OFlags) -> rustix::io::Result<OwnedFd> {
    let path = if path.is_empty() { OsStr::new(".") } else { OsStr::from_bytes(path) };
    // With O_PATH and O_NOFOLLOW, a link at the end is opened itself.
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    openat2(root, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve)
}

/// Returns the sorted extended attributes. Uses `/proc/self/fd`, which also works for `O_PATH` descriptors.
fn xattrs(fd: &OwnedFd) -> rustix::io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let name = format!("/proc/self/fd/{}", fd.as_raw_fd());
    let mut list = vec![0; 64 << 10];
    let len = match rustix::fs::listxattr(&*name, &mut list[..]) {
        Ok(len) => len,
        Err(Errno::OPNOTSUPP) => return Ok(Vec::new()),
        Err(err) => return Err(err),
    };
    let mut xattrs = Vec::new();
    for key in list[..len].split(|b| *b == 0).filter(|key| !key.is_empty()) {
        let mut value = vec![0; rustix::fs::getxattr_query(&*name, OsStr::from_bytes(key))?];
        let read = rustix::fs::getxattr(&*name, OsStr::from_bytes(key), &mut value[..])?;
        value.truncate(read);
        xattrs.push((key.to_vec(), value));
    }
    xattrs.sort();
    Ok(xattrs)
}

/// Returns a file's data ranges `(start, end)`, in order and without holes.
pub(super) fn data_ranges(file: BorrowedFd<'_>, size_bytes: u64) -> io::Result<Vec<(u64, u64)>> {
    use rustix::fs::{SeekFrom, seek};
    let mut ranges = Vec::new();
    let mut at = 0;
    while at < size_bytes {
        let start = match seek(file, SeekFrom::Data(at)) {
            Ok(start) => start,
            Err(Errno::NXIO) => break,
            Err(Errno::INVAL) => return Ok(vec![(0, size_bytes)]), // the file system does not report holes
            Err(err) => return Err(err.into()),
        };
        let end = seek(file, SeekFrom::Hole(start))?.min(size_bytes);
        if start >= end {
            break;
        }
        ranges.push((start, end));
        at = end;
    }
    Ok(ranges)
}
