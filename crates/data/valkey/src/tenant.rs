//! The only tenant of an instance: the user `default`, with all logical databases.

use std::time::Duration;

use async_trait::async_trait;
use flynn_sirenia::process::User;
use flynn_sirenia::tenants::{Tenant, Tenants};
use flynn_types::database::{DatabaseLimits, DatabaseUsage, ReachedLimit};
use flynn_types::error::{ApiError, with_causes};
use flynn_types::rotation::{DatabaseLogin, password_hash};
use flynn_types::secret::Secret;
use tokio::process::Command;

use crate::ValkeyError;
use crate::database::{Mode, POLL_INTERVAL, Valkey};
use crate::passwords::stored_hashes;

/// A server that has just started runs for a moment before it has its role.
const ROLE_TIMEOUT: Duration = Duration::from_secs(5);

impl From<ValkeyError> for ApiError {
    fn from(err: ValkeyError) -> Self {
        Self::unavailable(with_causes(&err))
    }
}

impl Valkey {
    async fn require_writable(&self) -> Result<(), ApiError> {
        if self.check_writable().await? {
            Ok(())
        } else {
            Err(ApiError::unavailable("this peer is not a writable primary"))
        }
    }

    /// Returns a command for one of the scripts that `flynn redis` runs too.
    fn tool(&self, program: &str) -> Command {
        let mut command = User::TOOLS.command(program);
        command.arg("-h").arg(self.settings.local_address().ip().to_string());
        command.env("REDISCLI_AUTH", self.settings.tool_password().expose());
        command.env("TMPDIR", self.settings.scratch_dir());
        command
    }

    /// Returns a command that writes the data of a standby, which refuses `SYNC` while its upstream is away.
    async fn dump_standby(&self) -> Result<Command, ValkeyError> {
        let mut server = self.connect().await?;
        server.call(&["BGSAVE"]).await?;
        let mut info = server.info().await?;
        while info.number("rdb_bgsave_in_progress") == 1 {
            tokio::time::sleep(POLL_INTERVAL).await;
            info = server.info().await?;
        }
        if info.text("rdb_last_bgsave_status") != "ok" {
            let message = "the file could not be written: see the server's log".to_owned();
            return Err(ValkeyError::Refused { command: "BGSAVE".to_owned(), message });
        }

        let mut command = User::SERVER.command("sh");
        command.args(["-ec", r#"exec <"$0"; rm "$0"; exec cat"#]).arg(self.settings.data_dir().join("dump.rdb"));
        Ok(command)
    }
}

#[async_trait]
impl Tenants for Valkey {
    async fn ensure(&self, _: &Tenant, _: &Secret) -> Result<(), ApiError> {
        self.require_writable().await
    }

    async fn remove(&self, _: &Tenant) -> Result<(), ApiError> {
        self.require_writable().await?;
        let mut server = self.connect().await?;
        server.call(&["CLIENT", "KILL", "USER", "default"]).await?;
        server.call(&["FLUSHALL", "ASYNC"]).await?;
        server.call(&["FUNCTION", "FLUSH"]).await?;
        Ok(())
    }

    /// The app's user can have several passwords, which come through discovery. This only confirms that one has arrived.
    async fn ensure_login(&self, _: &Tenant, login: DatabaseLogin, password: &Secret) -> Result<(), ApiError> {
        if login == DatabaseLogin::ReadOnly {
            return Err(ApiError::validation("", "a Redis has no read-only user"));
        }
        let hashes = stored_hashes(&self.settings).map_err(ValkeyError::from)?;
        if hashes.contains(&password_hash(password.expose())) {
            Ok(())
        } else {
            Err(ApiError::unavailable("the server does not accept the new password yet"))
        }
    }

    /// Confirms that only one password is left.
    async fn remove_login(&self, _: &Tenant, login: DatabaseLogin) -> Result<(), ApiError> {
        let hashes = stored_hashes(&self.settings).map_err(ValkeyError::from)?;
        if login == DatabaseLogin::Interim && hashes.len() > 1 {
            return Err(ApiError::unavailable("the server still accepts the old password"));
        }
        Ok(())
    }

    async fn usage(&self, tenant: &Tenant) -> Result<DatabaseUsage, ApiError> {
        let mut server = self.connect().await?;
        let info = server.info().await?;
        let clients = server.call(&["CLIENT", "LIST"]).await?;

        let mut usage = DatabaseUsage::default();
        usage.role.clone_from(&tenant.user);
        usage.connections = clients.matches(" user=default ").count() as u64;
        usage.size_bytes = info.number("used_memory").saturating_sub(info.number("mem_not_counted_for_evict"));
        usage.limits.connections = Some(info.number("maxclients"));
        usage.limits.size_bytes = Some(info.number("maxmemory"));
        usage.server_memory_bytes = self.settings.memory_bytes;
        // A full server hovers around its limit, because the buffers of clients count too.
        if !self.settings.cache && usage.size_bytes >= info.number("maxmemory") / 100 * 98 {
            usage.reached_limits.push(ReachedLimit::Size);
        }
        Ok(usage)
    }

    async fn set_limits(&self, _: &Tenant, limits: DatabaseLimits) -> Result<(), ApiError> {
        if limits != DatabaseLimits::default() {
            return Err(ApiError::validation("", "the only limit of a Redis server is the memory of its instance"));
        }
        Ok(())
    }

    async fn dump_command(&self, _: &Tenant) -> Result<Command, ApiError> {
        let mut modes = self.mode.subscribe();
        let _ = tokio::time::timeout(ROLE_TIMEOUT, modes.wait_for(|mode| *mode != Mode::Unassigned)).await;

        match self.mode() {
            Mode::Primary { .. } => Ok(self.tool("dump-flynn-redis")),
            // A new sync is empty until it has its copy.
            Mode::Standby { generation, .. } if self.position() >= generation => Ok(self.dump_standby().await?),
            _ => Err(ApiError::unavailable("this peer may lack some of the data")),
        }
    }

    async fn load_command(&self, _: &Tenant, _: &Secret) -> Result<Command, ApiError> {
        self.require_writable().await?;
        Ok(self.tool("restore-flynn-redis"))
    }
}
