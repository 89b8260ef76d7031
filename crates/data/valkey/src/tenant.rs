//! The only tenant of an instance: the user `default`, with all logical databases.

use async_trait::async_trait;
use flynn_sirenia::process::User;
use flynn_sirenia::tenants::{Tenant, Tenants};
use flynn_types::database::{DatabaseLimits, DatabaseUsage, ReachedLimit};
use flynn_types::error::{ApiError, with_causes};
use flynn_types::secret::Secret;
use tokio::process::Command;

use crate::ValkeyError;
use crate::database::Valkey;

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
    async fn tool(&self, program: &str) -> Result<Command, ApiError> {
        self.require_writable().await?;
        let mut command = User::TOOLS.command(program);
        command.arg("-h").arg(self.settings.local_address().ip().to_string());
        command.env("REDISCLI_AUTH", self.settings.app_password.expose()).env("TMPDIR", self.settings.scratch_dir());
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

    async fn usage(&self, tenant: &Tenant) -> Result<DatabaseUsage, ApiError> {
        self.require_writable().await?;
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
        self.tool("dump-flynn-redis").await
    }

    async fn load_command(&self, _: &Tenant, _: &Secret) -> Result<Command, ApiError> {
        self.tool("restore-flynn-redis").await
    }
}
