//! The process that runs a device in user space, and its control socket.
//!
//! It outlives the daemon, as the jobs do whose packets it carries. The TUN device outlives the process in turn, so that
//! its routes stay and nothing is sent in the clear.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::Config;
use crate::device::Device;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// An exiting process releases its device and port a moment after its control socket.
const RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_ATTEMPTS: u32 = 5;
/// The reply of success. Any other is an error message.
const DONE: &str = "done";
/// All traffic between hosts waits for this process.
const NICENESS: i32 = -10;

/// Starts, configures and stops the process.
#[derive(Clone, Debug)]
pub struct Helper {
    /// A program and its arguments, which call [`serve`].
    pub command: Vec<String>,
    /// Its directory is created for root alone.
    pub socket: PathBuf,
    /// A process that was started with another version is replaced.
    pub version: String,
}

/// One line of JSON. The process exits if it cannot parse the line, or cannot change to it while running.
#[derive(Serialize, Deserialize)]
struct Request {
    version: String,
    config: Config,
}

impl Helper {
    /// Creates the device and starts the process if necessary.
    pub async fn configure(&self, config: &Config) -> io::Result<()> {
        let request = serde_json::to_string(&Request { version: self.version.clone(), config: config.clone() })?;
        let mut reply = String::new();
        for _ in 0..MAX_ATTEMPTS {
            reply = match self.call(&request).await {
                Err(err) if is_gone(&err) => {
                    self.spawn()?;
                    self.call(&request).await?
                }
                reply => reply?,
            };
            if reply == DONE {
                return Ok(());
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(io::Error::other(if reply.is_empty() { "the tunnel's process exits at once".to_owned() } else { reply }))
    }

    /// Succeeds if no process runs. The device stays.
    pub async fn stop(&self) -> io::Result<()> {
        match self.call("").await {
            Err(err) if !is_gone(&err) => Err(err),
            _ => self.remove_socket(),
        }
    }

    /// Returns an empty reply if the process exits instead.
    async fn call(&self, line: &str) -> io::Result<String> {
        let exchange = async {
            let mut stream = tokio::net::UnixStream::connect(&self.socket).await?;
            stream.write_all(format!("{line}\n").as_bytes()).await?;
            let mut reply = String::new();
            stream.read_to_string(&mut reply).await?;
            Ok(reply)
        };
        tokio::time::timeout(REQUEST_TIMEOUT, exchange).await?
    }

    /// Passes the listening socket as standard input, so that requests need not wait for the start.
    fn spawn(&self) -> io::Result<()> {
        let (program, arguments) = self.command.split_first().ok_or(ErrorKind::InvalidInput)?;
        if let Some(directory) = self.socket.parent() {
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }
        self.remove_socket()?;
        let listener = OwnedFd::from(UnixListener::bind(&self.socket)?);
        let mut command = tokio::process::Command::new(program);
        command.arg0("flynn-host").args(arguments).env_clear().current_dir("/").process_group(0);
        command.stdin(listener).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(drop)
    }

    fn remove_socket(&self) -> io::Result<()> {
        match std::fs::remove_file(&self.socket) {
            Err(err) if err.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

fn is_gone(err: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, NotFound};
    matches!(err.kind(), NotFound | ConnectionRefused | ConnectionReset | BrokenPipe)
}

/// The main function of the process. The caller must exit when it returns.
pub fn serve() -> io::Result<()> {
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    let _ = rustix::process::setpriority_process(None, NICENESS); // only slower without
    let mut running = None;
    loop {
        let (mut stream, _) = listener.accept()?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        let mut line = String::new();
        if BufReader::new(&stream).read_line(&mut line).is_err() || !line.ends_with('\n') {
            continue; // the daemon was killed meanwhile
        }
        let Ok(Request { version, config }) = serde_json::from_str(&line) else { return Ok(()) };
        let fixed = (version, config.device.clone(), config.private_key, config.port);
        let (started_with, device) = match &running {
            Some(running) => running,
            None => match Device::start(&config) {
                Ok(device) => &*running.insert((fixed.clone(), device)),
                Err(err) => return write!(stream, "open a TUN device and UDP port {}: {err}", config.port),
            },
        };
        if *started_with != fixed {
            return Ok(());
        }
        device.set_peers(&config.peers);
        let _ = stream.write_all(DONE.as_bytes()); // the daemon may have stopped waiting
    }
}
