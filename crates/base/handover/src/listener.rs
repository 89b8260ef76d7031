//! The Unix socket at which a new process finds the old one.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::Mode;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, bind, connect, listen, socket_with};
use tokio::net::UnixListener;

use crate::Control;

/// New processes are served one at a time.
const BACKLOG: i32 = 4;

/// A socket at a path, open to its owner and to root.
#[derive(Debug)]
pub struct HandoverListener(UnixListener);

impl HandoverListener {
    /// Listens at `path`, atomically replacing any previous listener.
    ///
    /// # Errors
    /// Fails if the directory is missing or not writable.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut new = path.as_os_str().to_owned();
        new.push(format!(".{}", std::process::id()));
        let new = PathBuf::from(new);
        let _ = std::fs::remove_file(&new); // left by an earlier process with the same pid
        let socket = socket()?;
        bind(&socket, &SocketAddrUnix::new(&new)?)?;
        // There is no race: connecting fails until `listen`.
        rustix::fs::chmod(&new, Mode::RUSR | Mode::WUSR)?;
        listen(&socket, BACKLOG)?;
        rustix::io::ioctl_fionbio(&socket, true)?;
        std::fs::rename(&new, path)?;
        Ok(Self(UnixListener::from_std(socket.into())?))
    }

    /// Waits for the next process that requests the sockets.
    ///
    /// # Errors
    /// Fails if there are no descriptors left.
    pub async fn accept(&self) -> io::Result<Control> {
        let (socket, _) = self.0.accept().await?;
        Ok(Control(socket))
    }

    /// Connects to the process at `path`. Returns `None` if no process listens there.
    ///
    /// # Errors
    /// Fails if connecting fails for any other reason.
    pub fn connect(path: &Path) -> io::Result<Option<Control>> {
        let socket = socket()?;
        match connect(&socket, &SocketAddrUnix::new(path)?) {
            Ok(()) => Control::new(socket).map(Some),
            // No file, or one that its process left behind.
            Err(rustix::io::Errno::NOENT | rustix::io::Errno::CONNREFUSED) => Ok(None),
            Err(err) => Err(err.into()),
        }
    }
}

fn socket() -> io::Result<OwnedFd> {
    Ok(socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_latest_listener_gets_the_connections() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        assert!(HandoverListener::connect(&path).unwrap().is_none());
        let first = HandoverListener::open(&path).unwrap();
        let _connection = HandoverListener::connect(&path).unwrap().expect("a process listens");
        first.accept().await.unwrap();
        let second = HandoverListener::open(&path).unwrap();
        let connection = HandoverListener::connect(&path).unwrap().expect("a process listens");
        connection.send(b"hello", &[]).await.unwrap();
        assert_eq!(second.accept().await.unwrap().receive().await.unwrap().unwrap().0, b"hello");
        drop((first, second));
        assert!(HandoverListener::connect(&path).unwrap().is_none(), "its process is gone, only the file is left");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
