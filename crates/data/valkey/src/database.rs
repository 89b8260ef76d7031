//! The database of a peer: starts the server and gives it its role.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use flynn_durable::AtomicFile;
use flynn_sirenia::process::{ServerProcess, User, remove_dir};
use flynn_sirenia::{Database, FenceFailure};
use flynn_types::discoverd::Instance;
use flynn_types::error::with_causes;
use flynn_types::sirenia::{Config, DatabaseInfo, IdKey, PeerId, Role};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::settings::{ADMIN_USER, password_rule};
use crate::{Connection, Settings, ValkeyError};

const POSITION_FILE: &str = "position";
const REPLICA_USER_PREFIX: &str = "replica_";
/// Short, because writes wait during a takeover.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a standby waits for its upstream to admit it. Valkey itself would retry only after a second.
const ADMISSION_TIMEOUT: Duration = Duration::from_millis(500);
/// Includes the ten seconds for which a primary waits for its sync.
const STOP_TIMEOUT: Duration = Duration::from_secs(25);

pub(crate) struct Valkey {
    pub(crate) settings: Settings,
    id: PeerId,
    key: IdKey,
    pub(crate) process: ServerProcess,
    position: AtomicU64,
    /// Locked by every operation that changes the server, its mode or its position.
    pub(crate) changing: Mutex<()>,
    pub(crate) mode: watch::Sender<Mode>,
    /// Since when the server makes writes wait.
    pub(crate) held_since: watch::Sender<Option<Instant>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Stopped, fenced, or between two roles.
    Unassigned,
    Primary {
        generation: u64,
        has_sync: bool,
        open: bool,
    },
    Standby {
        generation: u64,
        is_sync: bool,
        upstream: Upstream,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Upstream {
    pub(crate) address: SocketAddr,
    pub(crate) user: String,
}

fn replica_user(upstream: &PeerId, downstream: &PeerId) -> String {
    format!("{REPLICA_USER_PREFIX}{upstream}_{downstream}")
}

fn generation(config: &Config) -> u64 {
    config.state.as_ref().map_or(0, |state| state.generation)
}

impl Valkey {
    pub(crate) async fn new(
        settings: Settings,
        process: ServerProcess,
        id: PeerId,
        key: IdKey,
    ) -> Result<Self, ValkeyError> {
        let position = match std::fs::read_to_string(settings.volume.join(POSITION_FILE)) {
            Err(err) if err.kind() == ErrorKind::NotFound => 0,
            text => text?.trim().parse().map_err(|_| io::Error::other("the file `position` holds no number"))?,
        };
        remove_dir(&settings.scratch_dir()).await?;
        User::TOOLS.create_dir(&settings.scratch_dir())?;

        let mode = watch::Sender::new(Mode::Unassigned);
        let database = Self {
            settings,
            id,
            key,
            process,
            position: AtomicU64::new(position),
            changing: Mutex::default(),
            mode,
            held_since: watch::Sender::new(None),
        };
        // As the primary, an empty server would empty its standbys.
        if position > 0 && !database.settings.cache && !database.has_data() {
            return Err(ValkeyError::DataLost);
        }
        Ok(database)
    }

    pub(crate) fn has_data(&self) -> bool {
        self.settings.append_only_dir().join("appendonly.aof.manifest").exists()
    }

    pub(crate) fn mode(&self) -> Mode {
        self.mode.borrow().clone()
    }

    pub(crate) fn position(&self) -> u64 {
        self.position.load(Ordering::Acquire)
    }

    /// Blocks, so that a cancelled caller cannot overwrite a later position.
    pub(crate) fn save_position(&self, generation: u64) -> io::Result<()> {
        AtomicFile::new(&self.settings.volume.join(POSITION_FILE)).write(format!("{generation}\n"))?;
        self.position.store(generation, Ordering::Release);
        Ok(())
    }

    pub(crate) async fn connect(&self) -> Result<Connection, ValkeyError> {
        Connection::open(self.settings.local_address(), ADMIN_USER, self.settings.admin_password.expose()).await
    }

    pub(crate) async fn connect_to(&self, upstream: &Upstream) -> Result<Connection, ValkeyError> {
        Connection::open(upstream.address, &upstream.user, self.settings.admin_password.expose()).await
    }

    /// Starts the server unless it runs, and waits until it has loaded its data.
    async fn start(&self, standby: bool) -> Result<Connection, ValkeyError> {
        if self.process.is_ready() {
            return self.connect().await;
        }
        if !self.process.is_starting() {
            self.process.stop(STOP_TIMEOUT).await; // an earlier stop may have been cancelled
            self.mode.send_replace(Mode::Unassigned);
            self.held_since.send_replace(None);
            self.spawn(standby)?;
        }
        while self.process.is_starting() {
            if let Ok(mut server) = self.connect().await
                && server.info().await?.number("loading") == 0
            {
                self.process.mark_ready();
                return Ok(server);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        // The peer tries again in a moment.
        crate::repair::cut_torn_tail(&self.settings.append_only_dir()).await?;
        Err(ValkeyError::Exited)
    }

    fn spawn(&self, standby: bool) -> Result<(), ValkeyError> {
        User::SERVER.create_dir(&self.settings.data_dir())?;
        // Dumps, copies and interrupted rewrites leave files behind. A cache would even load its last dump.
        for entry in std::fs::read_dir(self.settings.data_dir())? {
            let path = entry?.path();
            if path.is_file() {
                std::fs::remove_file(path)?;
            }
        }

        let file = self.settings.volume.join("valkey.conf");
        User::SERVER
            .write(&file, &self.settings.configuration(standby, &crate::passwords::stored_hashes(&self.settings)?))?;
        self.process.spawn(User::SERVER.command("valkey-server").arg(file)).map_err(ValkeyError::Spawn)
    }

    /// On SIGTERM, the server pauses writes and waits until its replicas have them all, unless the hand-over has done that.
    async fn stop(&self) {
        let mode = self.mode.send_replace(Mode::Unassigned);
        let mut takes_commands = false;
        if self.process.is_ready()
            && let Ok(mut server) = self.connect().await
        {
            if let Mode::Standby { generation, is_sync: true, upstream } = &mode {
                self.announce_departure(upstream, *generation).await;
                let _ = self.detach(&mut server).await; // the shutdown may take longer than the primary waits
            }

            // The stop would wait for a running dump too.
            takes_commands = server.call(&["CLIENT", "KILL", "USER", "default", "TYPE", "replica"]).await.is_ok();
            if matches!(mode, Mode::Primary { has_sync: true, open: true, .. }) {
                self.hand_over(server).await;
            }
        }

        // The server looks for signals only ten times a second, but obeys the command at once. The signal goes first, which marks
        // the exit as expected. A server that is busy with a script gets only the signal, which lets the script finish.
        let shutdown = async {
            // A hand-over that ran out of time may have left a reply unread, so this needs its own connection.
            if takes_commands && let Ok(mut server) = self.connect().await {
                let _ = server.call(&["SHUTDOWN", "NOSAVE", "FORCE"]).await; // the only answer is a closed connection
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = self.process.stop(STOP_TIMEOUT) => {}
            () = shutdown => {}
        }
    }

    /// Lets only `downstream` replicate. Removing a user closes its connections.
    async fn admit(&self, server: &mut Connection, downstream: Option<&Instance>) -> Result<(), ValkeyError> {
        let admitted = downstream.map(|peer| replica_user(&self.id, &self.key.peer(peer)));
        for user in server.call(&["ACL", "USERS"]).await?.lines() {
            if user.starts_with(REPLICA_USER_PREFIX) && Some(user) != admitted.as_deref() {
                server.call(&["ACL", "DELUSER", user]).await?;
            }
        }
        if let Some(user) = admitted {
            let password = password_rule(&self.settings.admin_password);
            server.call(&["ACL", "SETUSER", &user, "on", &password, "+psync", "+replconf", "+ping", "+info"]).await?;
        }
        Ok(())
    }

    /// Makes the server a replica of nobody: no connection to port 0 succeeds.
    async fn detach(&self, server: &mut Connection) -> Result<(), ValkeyError> {
        server.call(&["REPLICAOF", &self.settings.local_address().ip().to_string(), "0"]).await.map(drop)
    }

    async fn run_as_primary(&self, config: &Config) -> Result<(), ValkeyError> {
        let needed = config.state.as_ref().map(|state| state.init_wal.clone()).unwrap_or_default();
        if !needed.is_empty() && !needed.parse().is_ok_and(|needed: u64| self.position() >= needed) {
            return Err(ValkeyError::Behind { own: self.position(), needed });
        }

        let mut server = self.start(false).await?;
        let generation = generation(config);
        if matches!(self.mode(), Mode::Primary { generation: current, .. } if current == generation) {
            return Ok(()); // the sync changes only with the generation
        }

        self.mode.send_replace(Mode::Unassigned);
        self.hold_writes(&mut server).await?;
        server.set("shutdown-timeout", "10").await?;
        server.call(&["REPLICAOF", "NO", "ONE"]).await?;
        self.admit(&mut server, config.downstream.as_ref()).await?;
        self.save_position(generation)?;
        self.mode.send_replace(Mode::Primary { generation, has_sync: config.downstream.is_some(), open: false });
        Ok(())
    }

    async fn run_as_standby(&self, config: &Config) -> Result<(), ValkeyError> {
        let peer = config.upstream.as_ref().ok_or(ValkeyError::NoUpstream)?;
        let address: SocketAddr = peer.addr.parse().map_err(|_| ValkeyError::NoUpstream)?;
        let upstream = Upstream { address, user: replica_user(&self.key.peer(peer), &self.id) };
        let mut server = self.start(true).await?;

        if !matches!(self.mode(), Mode::Standby { upstream: current, .. } if current == upstream) {
            self.mode.send_replace(Mode::Unassigned);
            self.detach(&mut server).await?;
            if self.holds_writes() {
                // The waiting clients then connect to the new primary, instead of getting `READONLY` here.
                server.call(&["CLIENT", "KILL", "USER", "default"]).await?;
                self.refuse_writes(&mut server).await?;
            }
            server.set("shutdown-timeout", "0").await?;
            server.set("primaryuser", &upstream.user).await?;

            let admitted = async {
                while self.connect_to(&upstream).await.is_err() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            let _ = tokio::time::timeout(ADMISSION_TIMEOUT, admitted).await;
            server.call(&["REPLICAOF", &address.ip().to_string(), &address.port().to_string()]).await?;
        }

        self.admit(&mut server, config.downstream.as_ref()).await?;
        let is_sync = config.role == Role::Sync;
        self.mode.send_replace(Mode::Standby { generation: generation(config), is_sync, upstream });
        Ok(())
    }

    async fn fence_server(&self) -> Result<(), ValkeyError> {
        self.mode.send_replace(Mode::Unassigned);
        let mut server = self.connect().await?;
        if server.info().await?.text("role") == "master" {
            self.hold_writes(&mut server).await?;
            self.admit(&mut server, None).await
        } else {
            // Clients come as soon as this peer has declared itself the primary.
            self.detach(&mut server).await?;
            self.hold_writes(&mut server).await
        }
    }

    async fn wait_until_caught_up(&self, config: &Config) -> Result<(), ValkeyError> {
        let Some(downstream) = &config.downstream else { return Ok(()) };
        let mut server = self.connect().await?;
        let mut target = u64::MAX;
        loop {
            let info = server.info().await?;
            target = target.min(info.offset()); // a copy from a restarted upstream lowers the offset
            let caught_up = match info.downstream_offset() {
                Some(_) if config.role == Role::Primary => {
                    self.position_of(downstream).await >= Some(generation(config))
                }
                offset => offset >= Some(target),
            };
            if caught_up {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn position_of(&self, peer: &Instance) -> Option<u64> {
        let status = flynn_sirenia_client::Client::of(peer).ok()?.status().await.ok()?;
        status.peer.filter(|info| info.id == self.key.peer(peer))?;
        status.database?.xlog.parse().ok()
    }

    async fn accept_writes(&self) -> Result<(), ValkeyError> {
        let _changing = self.changing.lock().await;
        if let Mode::Primary { generation, has_sync, open: false } = self.mode() {
            self.allow_writes(&mut self.connect().await?, if has_sync { "1" } else { "0" }).await?;
            self.mode.send_replace(Mode::Primary { generation, has_sync, open: true });
        }
        Ok(())
    }

    pub(crate) async fn check_writable(&self) -> Result<bool, ValkeyError> {
        if !matches!(self.mode(), Mode::Primary { open: true, .. }) || self.holds_writes() {
            return Ok(false);
        }
        let mut server = self.connect().await?;
        let setting = server.call(&["CONFIG", "GET", "min-replicas-to-write"]).await?;
        let needed = setting.lines().nth(1).and_then(|count| count.parse().ok()).unwrap_or(u64::MAX);
        Ok(server.info().await?.number("min_slaves_good_slaves") >= needed)
    }
}

#[async_trait]
impl Database<u64> for Valkey {
    async fn configure(&self, config: &Config) -> Result<(), String> {
        let _changing = self.changing.lock().await;
        let result = match config.role {
            Role::Primary => self.run_as_primary(config).await,
            Role::Sync | Role::Async => self.run_as_standby(config).await,
            _ => {
                self.stop().await;
                Ok(())
            }
        };
        result.map_err(|err| with_causes(&err))
    }

    async fn fence(&self, at_least: &u64) -> Result<u64, FenceFailure<u64>> {
        let _changing = self.changing.lock().await;
        if !self.process.is_ready() {
            return Err(FenceFailure::Offline);
        }
        if self.position() < *at_least {
            return Err(FenceFailure::Behind(self.position()));
        }
        self.fence_server().await.map_err(|err| FenceFailure::Failed(with_causes(&err)))?;
        Ok(self.position())
    }

    async fn caught_up(&self, config: &Config) -> Result<(), String> {
        self.wait_until_caught_up(config).await.map_err(|err| with_causes(&err))
    }

    async fn open(&self) -> Result<(), String> {
        self.accept_writes().await.map_err(|err| with_causes(&err))
    }

    async fn info(&self) -> DatabaseInfo {
        let running = self.process.is_ready();
        let read_write = running && self.check_writable().await.unwrap_or(false);
        DatabaseInfo {
            running,
            user_exists: running,
            read_write,
            xlog: self.position().to_string(),
            ..DatabaseInfo::default()
        }
    }
}
